"""A simulator of the outside providers, for the demo cluster and for tests. It delivers nothing."""
