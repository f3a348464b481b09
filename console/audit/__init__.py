"""The pages that read the console's audit log."""
