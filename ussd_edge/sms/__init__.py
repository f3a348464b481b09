"""This package is the SMS outbox. It sends each committed payment's SMS to the payer and the payee at least once."""
