"""Sends the callbacks (webhooks) that the leader reports as due."""
