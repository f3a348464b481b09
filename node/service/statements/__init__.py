"""An account's statement for its owner: one line a payment. The operator's has every leg (transfers/statements.py)."""
