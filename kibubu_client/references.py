"""The one form in which the references of two batches are compared. Pure."""

from __future__ import annotations

import re
import unicodedata

_LOST_IN_SAVING = re.compile(r"[^a-z0-9]|(?<![0-9])0+")


def reference_key(reference: str) -> str:
    """Without what a spreadsheet may lose: letter case, accented letters, spaces, zeros in front of a number."""
    return _LOST_IN_SAVING.sub("", unicodedata.normalize("NFC", reference).lower())
