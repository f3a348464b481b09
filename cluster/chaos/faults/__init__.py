"""Every fault that a chaos run can inject, by name.

Each fault names what it needs from the machine, and `requirements.py` checks whether that is available. If it is
not, the fault is skipped and the report gives the reason."""
