"""Normalises bank references, so that every spelling of one reference compares equal."""

from __future__ import annotations

import hashlib
import unicodedata
from collections.abc import Sequence

BYTES_MAX = 32  # the size of a transfer's narrative
_HASH_DIGITS = 12
# Cyrillic and Greek capitals that look like Latin ones
_LOOK_ALIKES = str.maketrans(
    "\u0410\u0412\u0415\u041a\u041c\u041d\u041e\u0420\u0421\u0422\u0423\u0425\u0405\u0406\u0408"
    "\u0391\u0392\u0395\u0396\u0397\u0399\u039a\u039c\u039d\u039f\u03a1\u03a4\u03a5\u03a7",
    "ABEKMHOPCTYXSIJABEZHIKMNOPTYX",
)
_FILLERS = "\u115f\u1160"  # Unicode counts these invisible characters as letters.


def normalise(reference: str) -> str:
    """Return the reference's letters and digits in upper case and without accents: `ft 2636/0-qx` gives FT26360QX.

    The result has at most 32 bytes, because the end of a longer one is replaced by a hash. It is "" if the reference
    has no letter or digit.
    """
    folded = unicodedata.normalize("NFKD", unicodedata.normalize("NFKD", reference).casefold().upper())
    kept = (one for one in folded.translate(_LOOK_ALIKES) if one.isalnum() and one not in _FILLERS)
    whole = "".join(str(unicodedata.digit(one, one)) for one in kept).encode()
    if len(whole) <= BYTES_MAX:
        return whole.decode()
    start = whole[: BYTES_MAX - _HASH_DIGITS].decode(errors="ignore")
    return start + hashlib.sha256(whole).hexdigest()[:_HASH_DIGITS].upper()


def references_of_parts(entry_reference: str, own_references: Sequence[str]) -> list[str]:
    """Return the reference of each payment in a batch entry: its own if all are distinct, or else one by position.

    The connector and the console must agree on these, or a notified deposit could be issued again from the statement.
    """
    if len({*map(normalise, own_references)} - {"", normalise(entry_reference)}) == len(own_references):
        return [*own_references]
    return [entry_reference and f"{entry_reference}/part {number}" for number in range(1, len(own_references) + 1)]


def narrative_of(reference: str) -> str:
    """Return the reference in a form that fits a transfer's narrative and has the same normal form."""
    return reference if len(reference.encode()) <= BYTES_MAX else normalise(reference)
