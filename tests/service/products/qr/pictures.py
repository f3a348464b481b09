"""Reads a picture with a decoder that shares no code with the library that drew it."""

import base64
import io

import zxingcpp
from PIL import Image


def scanned(png_base64: str, size_pixels_max: int = 2_000) -> str:
    picture = Image.open(io.BytesIO(base64.b64decode(png_base64)))
    assert picture.format == "PNG"
    assert picture.width == picture.height <= size_pixels_max
    (found,) = zxingcpp.read_barcodes(picture.convert("L"), formats=zxingcpp.BarcodeFormat.QRCode)
    return str(found.text)
