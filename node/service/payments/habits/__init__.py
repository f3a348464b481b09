"""What a menu asks around a payment: who dials, whom they pay often, what a typed number is."""
