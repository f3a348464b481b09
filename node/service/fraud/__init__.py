"""The client of the fraud sidecar, and the operator's fraud rules and thresholds."""
