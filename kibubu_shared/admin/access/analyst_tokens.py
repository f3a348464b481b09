"""Manages analysts who log in with a token alone, as in release 0.1.0, and can see only held payments.

A file maps each name to the SHA-256 of the token. The certificates are stored beside it, as in console_users.py.
"""

from __future__ import annotations

import json
from pathlib import Path

from kibubu_shared.admin.access import console_users
from kibubu_shared.admin.access.certificate_authority import folder_lock, write_atomically
from kibubu_shared.admin.access.console_users import ConsoleUserError

ANALYSTS_MAX = 1_000


def read_analysts(path: Path) -> dict[str, str]:
    """Return each analyst's token hash by name; empty if the file does not exist. Raises ConsoleUserError."""
    try:
        table = json.loads(path.read_text(encoding="utf-8"))
    except FileNotFoundError:
        return {}
    except (OSError, ValueError) as error:
        raise ConsoleUserError(f"{path}: {error}") from error
    if not isinstance(table, dict) or not all(isinstance(one, str) and len(one) == 64 for one in table.values()):
        raise ConsoleUserError(f"{path}: must be an object of names and SHA-256 hashes")
    return table


def new_token(path: Path, name: str) -> str:
    """Create and return a token for this analyst, replacing any earlier token. Raises ConsoleUserError."""
    console_users.check_name(name)
    with folder_lock(path.parent):  # Without the lock, this could restore an analyst whom another command is removing.
        analysts, token = read_analysts(path), console_users.new_token()
        if name not in analysts and len(analysts) >= ANALYSTS_MAX:
            raise ConsoleUserError(f"NAME: there are {ANALYSTS_MAX} analysts already")
        _write(path, analysts | {name: console_users.hash_of(token)})
    return token


def remove_analyst(path: Path, name: str) -> None:
    """Remove an analyst's token and certificate. Raises ConsoleUserError if there is no such analyst."""
    with folder_lock(path.parent):
        analysts = read_analysts(path)
        if analysts.pop(name, None) is None:
            raise ConsoleUserError(f"NAME: there is no analyst {name!r}")
        _write(path, analysts)
        console_users.remove_certificate(path, name)


def _write(path: Path, analysts: dict[str, str]) -> None:
    write_atomically(path, json.dumps(analysts, indent=1).encode(), 0o600)
