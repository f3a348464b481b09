"""The API edge serves the businesses' HTTP APIs and translates them into calls to the ledger nodes.

It stores nothing.
"""

from kibubu_shared.process.tuning import prepare_if_run_as_program

prepare_if_run_as_program()
