"""Reads the node's secret keys from their files: the PIN keys and the master key."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from prometheus_client import CollectorRegistry, Gauge

from kibubu_process.master_key_file import MASTER_KEY_SETTING, master_key_in
from kibubu_process.pin_key_file import fingerprint_of, keys_in
from node.service.config import NodeConfig

_Keys = TypeVar("_Keys")


class KeyFileError(Exception):
    """A key file is missing, malformed or readable by other users, or belongs to another cluster."""


def read_keys(path: Path) -> tuple[bytes, ...]:
    """Return the PIN keys in the file, oldest first. Raise KeyFileError if the file is unusable."""
    return _read("pin.key_file", path, keys_in)


def read_master_key(config: NodeConfig) -> bytes | None:
    """Return the master key, or None if the node has none configured. Raise KeyFileError if the file is unusable."""
    if config.master_key_file is None:
        return None
    return _read(MASTER_KEY_SETTING, config.master_key_file, master_key_in)


def note_master_key(key: bytes | None, registry: CollectorRegistry) -> None:
    """Export the master key's fingerprint, which `kibubu host keys` compares with the plan's."""
    held = Gauge("kibubu_master_key_info", "The master key that this node has loaded", ["key"], registry=registry)
    if key is not None:
        held.labels(fingerprint_of(key)).set(1)


def _read(setting: str, path: Path, parse: Callable[[bytes], _Keys]) -> _Keys:
    try:
        mode = path.stat().st_mode
        content = path.read_bytes()
    except OSError as error:
        raise KeyFileError(f"{setting}: {error}") from error
    if mode & 0o077:
        raise KeyFileError(
            f"{setting}: {path} is accessible to other users (mode {mode & 0o777:o}); set its mode to 0400"
        )
    try:
        return parse(content)
    except ValueError as error:
        raise KeyFileError(f"{setting}: {path} {error}") from error
