"""The web console of the operator's staff and of businesses. Pages are rendered here, and what they change goes through
the nodes' gRPC services under the certificate of whoever is logged in. See docs/staff/console.md."""
