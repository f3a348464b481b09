"""Normalises payment references, so that the rows of two bulk batches can be compared."""

from __future__ import annotations

import re
import unicodedata

_LOST_IN_SAVING = re.compile(r"[^a-z0-9]|(?<![0-9])0+")


def reference_key(reference: str) -> str:
    """Return the reference without what a spreadsheet may lose: case, accented letters, spaces and leading zeros."""
    return _LOST_IN_SAVING.sub("", unicodedata.normalize("NFC", reference).lower())
