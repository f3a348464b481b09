"""What the console derives from the change feed. It can be made anew at any time."""
