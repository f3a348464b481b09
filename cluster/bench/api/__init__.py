"""The rows of `kibubu bench` that measure an API edge, as businesses meet it over HTTP."""
