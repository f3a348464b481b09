"""This package reads the trust account's bank statements, and reconciles them with the e-money that was issued."""
