"""Lets a merchant ask a customer to pay, and the customer approve or decline on the phone."""
