"""Implements `kibubu chaos`, which injects faults into a real cluster under load and checks that nothing is lost.

It has five independent parts: traffic, faults, validation, the report, and the run that connects them.
"""
