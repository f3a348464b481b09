"""This package is the USSD edge, with its SMPP bridge and the SMS outbox."""

from kibubu_shared.process.extras import advise_if_run_as_program

advise_if_run_as_program()
