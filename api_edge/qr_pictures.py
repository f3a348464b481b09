"""Draws QR codes as PNG pictures."""

from __future__ import annotations

import asyncio
import base64
import io
from concurrent.futures import ThreadPoolExecutor

import segno

from api_edge.fields import Fields

SIZE_PIXELS_MIN, SIZE_PIXELS_DEFAULT, SIZE_PIXELS_MAX = 150, 300, 1_200
_MASK = 2  # Every reader accepts all eight masks, and comparing them would take most of the time.
_DRAWING = ThreadPoolExecutor(1, "qr")  # The loop's own threads stay free for looking up callback addresses.


def size_in(fields: Fields, name: str) -> int:
    return fields.integer(name, SIZE_PIXELS_MIN, SIZE_PIXELS_MAX, SIZE_PIXELS_DEFAULT)


async def png_base64(code: str, size_pixels: int) -> str:
    """Return the largest picture that fits the size. A thread draws it, so that other requests need not wait."""
    return await asyncio.get_running_loop().run_in_executor(_DRAWING, _draw, code, size_pixels)


def _draw(code: str, size_pixels: int) -> str:
    symbol, picture = segno.make_qr(code, error="m", mask=_MASK), io.BytesIO()
    symbol.save(picture, kind="png", scale=size_pixels // symbol.symbol_size()[0])
    return base64.b64encode(picture.getvalue()).decode()
