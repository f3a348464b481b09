"""Returns a payment, in whole or in part: reversals, refunds and disputes."""
