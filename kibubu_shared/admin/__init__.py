"""Provides the administration functions that the `kibubu` command and the web console share."""
