"""This package is the USSD menu: a pure function from a session's inputs and the ledger's answers to the next
screen.
"""
