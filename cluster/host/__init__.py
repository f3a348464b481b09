"""`kibubu host`: from one plan to a cluster on an operator's own machines."""
