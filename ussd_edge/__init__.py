"""This package is the USSD edge, with its SMPP bridge and the SMS outbox."""

from kibubu_shared.process.tuning import prepare_if_run_as_program

prepare_if_run_as_program()
