"""How a request becomes an order, one file for each kind of payment that needs more than `plain`. `stages/who.py` has
the table; the terms of every kind stand in `node/payments/kinds.py`."""
