"""TigerBeetle as the measure of Kibubu: three replicas from a binary that the user has, and its own client.

It is written by TigerBeetle's manual and has not met a real server yet. With KIBUBU_TIGERBEETLE=PATH,
tests/cluster/bench/test_tigerbeetle.py runs one.
"""
