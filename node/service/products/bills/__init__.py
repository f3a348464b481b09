"""Bills that a paybill presents to its customers, and their payments."""
