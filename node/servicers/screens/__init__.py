"""Serves the reads that prepare a USSD screen. Followers serve them, which leaves the leader free for payments."""
