"""What other products may use of bulk payments."""

from node.products.bulk.time_slices import TimeSlicer

__all__ = ["TimeSlicer"]
