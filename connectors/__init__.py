"""The stateless process that sends outgoing payments to outside providers and reports their outcomes."""
