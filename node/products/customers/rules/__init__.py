"""The rules for registering customers, setting PINs and erasing personal data."""
