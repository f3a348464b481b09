"""The API edge serves the businesses' HTTP APIs and translates them into calls to the ledger nodes.

It stores nothing.
"""

from kibubu_shared.process.extras import advise_if_run_as_program

advise_if_run_as_program()
