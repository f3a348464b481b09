"""Seeded people on the real edge and ledger. A person (person.py) runs an errand (errands.py) over a bad line (line.py)
and knows only what the screens say (reading.py); the ledger judges (judge.py). days.py puts them together."""
