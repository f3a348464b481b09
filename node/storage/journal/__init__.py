"""This package stores the Raft log, term and vote in append-only files. Start at `raft_log.py`."""
