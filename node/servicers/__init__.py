"""The gRPC services that span several layers or products."""

import node.installed  # noqa: F401 (modules here read the tables of all products when they are imported)
