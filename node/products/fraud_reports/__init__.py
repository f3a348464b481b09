"""Customers' reports of fraud: securing the wallet, holding the money, and paying it back."""
