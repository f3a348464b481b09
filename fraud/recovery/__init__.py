"""The part of the fraud trial in which victims report, staff recover money, and thieves adapt to the rules."""
