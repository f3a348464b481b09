"""The stateless process that sends outgoing payments to outside providers and reports their outcomes."""

from kibubu_shared.process.extras import advise_if_run_as_program

advise_if_run_as_program()
