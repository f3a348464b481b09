"""A simulator of the airtime providers, for the demo cluster and for tests. It delivers no real airtime."""
