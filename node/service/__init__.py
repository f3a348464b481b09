"""Everything in a node that serves requests. ARCHITECTURE.md lists the layers of this package."""
