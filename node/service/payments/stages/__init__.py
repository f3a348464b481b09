"""The stages of the staged path, in order: intake, pricing, validation, risk, posting and outcome.

Intake turns a request into an Order before it is queued. processor.py runs the other stages on a micro-batch.
"""
