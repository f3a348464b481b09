"""The review queue, analysts' verdicts, fraud labels and changes to the fraud lists."""
