"""The stored records of outgoing payments, their destinations, and incoming payments."""
