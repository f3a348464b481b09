"""What the node reports to others: the change feed, callbacks and the audit log."""

import node.installed  # noqa: F401 (modules here read the tables of all products when they are imported)
