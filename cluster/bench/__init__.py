"""Implements `kibubu bench`, which measures the throughput and latency of a durable three-node cluster on this
machine.
"""
