"""Reads the variable that tells a host's backup programs that they cannot delete from their repository."""

from __future__ import annotations

from collections.abc import Mapping

VARIABLE = "KIBUBU_APPEND_ONLY"


def is_append_only(environment: Mapping[str, str]) -> bool:
    """Return the variable's value, which is false by default. Raises ValueError if it is neither true nor false."""
    text = environment.get(VARIABLE, "false")
    if text not in ("true", "false"):
        raise ValueError(f"{VARIABLE}: must be true or false; is {text!r}")
    return text == "true"
