"""Answers the reads that prepare a USSD screen. Followers serve them, so that the leader only has to pay."""
