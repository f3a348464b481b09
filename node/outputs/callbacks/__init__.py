"""Callbacks (webhooks) to businesses. The leader schedules them in the log, and API edges send them."""
