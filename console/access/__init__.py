"""Who is logged in, how they have proved it, and the record of what they looked at."""
