"""Sends money to a person without an account, who redeems it with a secret."""
