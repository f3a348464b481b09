"""Reads the node's secret keys from their files, and unwraps them if an HSM has wrapped them."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from prometheus_client import CollectorRegistry, Gauge

from kibubu_shared.process.hsm import Hsm, HsmError, HsmSettings
from kibubu_shared.process.key_formats import (
    MASTER_KEY_SETTING,
    KeyKind,
    fingerprint_of,
    master_keys_in,
    pin_keys_in,
    wrapped_in,
)

_SETTINGS = {KeyKind.PIN: "pin.key_file", KeyKind.MASTER: MASTER_KEY_SETTING}


class KeyFileError(Exception):
    """A key file is missing, malformed or readable by other users, cannot be unwrapped, or is another cluster's."""


def hsm_of(settings: HsmSettings | None) -> Hsm | None:
    return Hsm(settings) if settings is not None else None


def read_keys(path: Path, hsm: Hsm | None = None, held: tuple[bytes, ...] = ()) -> tuple[bytes, ...]:
    """Return the PIN keys in the file, oldest first. Raise KeyFileError if the file is unusable.

    The HSM is not called if a wrapped file lists exactly the keys in `held`, so a running node does not depend on it.
    """
    return _read(KeyKind.PIN, path, hsm, held)


def read_master_keys(path: Path | None, hsm: Hsm | None = None) -> tuple[bytes, ...]:
    """Return the master keys, oldest first, if the node has any. Raise KeyFileError if the file is unusable."""
    return _read(KeyKind.MASTER, path, hsm) if path is not None else ()


def note_master_key(keys: tuple[bytes, ...], is_rotating: Callable[[], bool], registry: CollectorRegistry) -> None:
    """Export the newest master key's fingerprint and the state of its rotation, for `kibubu host keys`."""
    held = Gauge("kibubu_master_key_info", "The newest master key that this node has", ["key"], registry=registry)
    if keys:
        held.labels(fingerprint_of(keys[-1])).set(1)
    rotating = Gauge("kibubu_master_key_rotating", "1 until a new master key has taken over", registry=registry)
    rotating.set_function(is_rotating)


def _read(kind: KeyKind, path: Path, hsm: Hsm | None, held: tuple[bytes, ...] = ()) -> tuple[bytes, ...]:
    setting = _SETTINGS[kind]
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
        wrapped = wrapped_in(content, kind)
        if wrapped is None:
            return pin_keys_in(content) if kind is KeyKind.PIN else master_keys_in(content)
    except ValueError as error:
        raise KeyFileError(f"{setting}: {path} {error}") from error
    if wrapped.fingerprints == tuple(map(fingerprint_of, held)):
        return held
    if hsm is None:
        raise KeyFileError(f"{setting}: {path} is wrapped by an HSM, but the node was started without the table [hsm]")
    try:
        return hsm.unwrap(wrapped)
    except HsmError as error:
        raise KeyFileError(f"{setting}: {path} cannot be unwrapped: {error}") from error
