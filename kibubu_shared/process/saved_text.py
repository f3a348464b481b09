"""Decodes text files as editors save them. Notepad and PowerShell add a byte order mark or write UTF-16."""

from __future__ import annotations

import codecs

_MARKS = {
    "utf-32": (codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE),  # checked first, because its mark starts like UTF-16's
    "utf-16": (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE),
}


def unicode_encoding(head: bytes) -> str:
    """Return a file's encoding from its first bytes. UTF-16 without a mark is recognised by its zero bytes."""
    marked = next((name for name, marks in _MARKS.items() if head.startswith(marks)), None)
    zeros = tuple(at for at, byte in enumerate(head[:4]) if not byte)
    return marked or ("utf-16-le" if zeros == (1, 3) else "utf-16-be" if zeros == (0, 2) else "utf-8-sig")


def text_of(saved: bytes) -> str:
    """Decode a saved file and convert CR-only line endings. Raise UnicodeDecodeError if it is not Unicode text."""
    try:
        text = saved.decode(unicode_encoding(saved))
    except UnicodeDecodeError as error:
        error.reason += "; save the file as UTF-8"
        raise
    return text if "\n" in text else text.replace("\r", "\n")
