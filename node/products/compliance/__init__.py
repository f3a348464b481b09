"""Listing account holders, and legal freezes. Screening and monitoring themselves run outside the nodes."""
