"""The only names of the QR payments product that other products may import."""

from node.products.qr.api import QR_CODE, fill_from_code

__all__ = ["QR_CODE", "fill_from_code"]
