"""Runs the `kibubu` command as `python -m cluster`."""

from cluster.cli import main

main()
