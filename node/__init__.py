"""The ledger node: a double-entry ledger, replicated with Raft and served over gRPC."""

from kibubu_shared.process.tuning import prepare_if_run_as_program

prepare_if_run_as_program()
