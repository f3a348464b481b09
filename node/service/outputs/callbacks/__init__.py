"""Which callbacks are owed, to whom, and when. The leader keeps them in the log; edges carry them out."""
