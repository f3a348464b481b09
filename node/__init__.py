"""The ledger node: a double-entry ledger, replicated with Raft and served over gRPC."""

from kibubu_shared.process.extras import advise_if_run_as_program

advise_if_run_as_program()
