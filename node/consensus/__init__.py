"""This package implements Raft consensus on top of pysyncobj. `contract.py` defines its interface."""
