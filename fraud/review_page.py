"""`python -m fraud.review_page --config FILE`: the console, by the name that release 0.1.0 has for its analysts'
page."""

import runpy

if __name__ == "__main__":
    runpy.run_module("console", run_name="__main__")
