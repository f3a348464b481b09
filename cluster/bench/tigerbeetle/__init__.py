"""Benchmarks TigerBeetle for comparison: three replicas from the user's binary, with TigerBeetle's own client.

This code follows TigerBeetle's manual and has not been run against a real server. With KIBUBU_TIGERBEETLE=PATH,
tests/cluster/bench/test_tigerbeetle.py runs one.
"""
