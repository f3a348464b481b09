"""What other products may use of bulk payments."""

from node.products.bulk.jobs import TimeSlicer

__all__ = ["TimeSlicer"]
