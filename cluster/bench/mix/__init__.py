"""The benchmark of an operator's mix of payments, with every process that follows a payment."""
