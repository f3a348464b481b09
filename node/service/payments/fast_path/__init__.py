"""The vectorised fast path, which decides everyday payments as rows of an array, without an object for each.

It takes sends, till and bill payments, cash in and out, airtime, savings deposits and bulk rows. It never
rejects a payment: any payment that breaks a rule, or may break one, takes the staged path in the same micro-batch. Both
paths write identical log entries and return identical outcomes, which tests/service/payments/fast_path checks.
"""
