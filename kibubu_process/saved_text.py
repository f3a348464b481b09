"""Text as editors save it: Notepad and PowerShell put a byte order mark in front, or write UTF-16. Pure."""

from __future__ import annotations

import codecs

_MARKS = {
    "utf-32": (codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE),  # first, because it begins like UTF-16's
    "utf-16": (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE),
}


def unicode_encoding(head: bytes) -> str:
    """By a file's first bytes. Without a mark, UTF-16 shows by the zero in each Latin letter."""
    marked = next((name for name, marks in _MARKS.items() if head.startswith(marks)), None)
    zeros = tuple(at for at, byte in enumerate(head[:4]) if not byte)
    return marked or ("utf-16-le" if zeros == (1, 3) else "utf-16-be" if zeros == (0, 2) else "utf-8-sig")


def text_of(saved: bytes) -> str:
    """Raises UnicodeDecodeError."""
    try:
        text = saved.decode(unicode_encoding(saved))
    except UnicodeDecodeError as error:
        error.reason += "; save the file as UTF-8"
        raise
    return text if "\n" in text else text.replace("\r", "\n")
