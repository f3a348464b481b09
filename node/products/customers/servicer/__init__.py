"""The gRPC services of the customers product."""
