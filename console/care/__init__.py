"""Finding a payment or a person, and helping."""
