"""Standing orders: payments that the leader makes on a schedule that the customer has approved with the PIN."""
