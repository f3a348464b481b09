"""Runs the console as `python -m fraud.review_page --config FILE`, the command that release 0.1.0 used."""

import runpy

if __name__ == "__main__":
    runpy.run_module("console", run_name="__main__")
