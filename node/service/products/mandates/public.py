"""The only names of the mandates product that other products and the feed may import."""

from node.service.products.mandates.drawing import Drawing

__all__ = ["Drawing"]
