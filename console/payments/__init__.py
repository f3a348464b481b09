"""The list of all payments, which every role of the operator shares."""
