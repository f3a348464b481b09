"""The bank's statements of the trust account: reading them, and matching them with the e-money that was issued."""
