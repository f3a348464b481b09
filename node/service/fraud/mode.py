"""Whether the model decides or only watches, as a document of the ledger. A new cluster begins with one that says
watch; without any, as in a cluster that an earlier release began, the model decides."""

from __future__ import annotations

import tomllib

KIND, KEY = "fraud_mode", "all"
WATCH = b'mode = "watch"\n'


def is_watching(body: bytes) -> bool:
    """Raises ValueError with field and rule."""
    try:
        table = tomllib.loads(body.decode())
    except (UnicodeDecodeError, tomllib.TOMLDecodeError) as error:
        raise ValueError(f"body: must be TOML: {error}") from error
    if table not in ({"mode": "watch"}, {"mode": "decide"}):
        raise ValueError("mode: must be watch or decide, and the only field")
    return bool(table["mode"] == "watch")


def check_document(key: str, body: bytes) -> str:
    """The rule of this kind of document: its key. Raises ValueError."""
    if key not in ("", KEY):
        raise ValueError(f"key: must be {KEY}, is {key[:40]!r}")
    is_watching(body)
    return KEY
