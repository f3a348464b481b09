"""The checks that the validators of configuration documents share. Each raises ValueError with field and rule."""

from __future__ import annotations

import tomllib
from typing import Any


def parse_toml(body: bytes) -> dict[str, Any]:
    try:
        return tomllib.loads(body.decode())
    except (UnicodeDecodeError, tomllib.TOMLDecodeError, RecursionError) as error:
        raise ValueError(f"body: must be TOML: {error}") from error


def check_only_key(key: str, only_key: str) -> None:
    """Check the key of a kind that has a single document. The caller may leave the key empty."""
    if key not in ("", only_key):
        raise ValueError(f"key: must be {only_key}, is {key[:40]!r}")
