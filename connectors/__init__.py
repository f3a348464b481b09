"""The stateless process that sends outgoing payments to outside providers and reports their outcomes."""

from kibubu_shared.process.tuning import prepare_if_run_as_program

prepare_if_run_as_program()
