"""This package bridges USSD over SMPP 3.4 to the edge.

It binds to a message centre, forwards each deliver_sm to the edge, and returns the answer as a submit_sm of the same
session. It stores no state.
"""
