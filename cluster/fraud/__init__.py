"""What the `kibubu fraud` commands do with a running cluster: models, thresholds and reviews."""
