"""This module keeps `python -m console.bench` working. The benchmark itself is cluster/bench/console.py."""

import runpy

if __name__ == "__main__":
    runpy.run_module("cluster.bench.console", run_name="__main__")
