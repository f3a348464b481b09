"""The mechanisms on which products and gRPC services are built. ARCHITECTURE.md lists the layers of this package."""
