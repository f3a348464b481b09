"""A payment's stages, in order: who, price, clearance, risk, legs, outcome. Each returns a frozen value of its own and
changes none of the earlier ones. `rounds.py` runs them."""
