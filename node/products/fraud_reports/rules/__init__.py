"""The rules for fraud reports: their cases, their holds and their payouts."""
