"""The gRPC services of the rails product."""
