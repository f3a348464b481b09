"""The books, the trust account, float, interest and prices."""
