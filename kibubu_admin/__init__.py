"""The administration library: what the `kibubu` command and the web console both do with a cluster."""
