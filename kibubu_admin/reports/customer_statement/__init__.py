"""`kibubu statement --for-customer`: one line a payment, for a terminal, a spreadsheet or paper."""
