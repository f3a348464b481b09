"""Reads, writes, wraps and unwraps the key files of a local cluster's home or a plan's folder.

`hsm.toml` in that folder says how this machine reaches the hardware security module (HSM).
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from pathlib import Path

from kibubu_shared.admin.access.certificate_authority import folder_lock
from kibubu_shared.admin.access.certificates import write_secret
from kibubu_shared.admin.layout import Layout, LayoutError
from kibubu_shared.process import extras
from kibubu_shared.process.config import ConfigError, reading
from kibubu_shared.process.hsm import Hsm, HsmError, HsmSettings
from kibubu_shared.process.key_formats import (
    KEYS_MAX,
    KeyKind,
    key_file_content,
    master_content_of,
    master_keys_in,
    pin_keys_in,
    wrapped_content,
    wrapped_in,
)

HSM_FILE = "hsm.toml"


class KeyFolderError(LayoutError):
    """A key file or the HSM cannot be used. No key file was changed."""


def read_hsm_settings(folder: Path) -> HsmSettings:
    """Return the settings in the folder's hsm.toml. Raises KeyFolderError."""
    if not (folder / HSM_FILE).exists():
        raise KeyFolderError(f"{folder / HSM_FILE} is missing; it must describe the HSM (docs/operate/hsm.md)")
    try:
        with reading(folder / HSM_FILE, HsmSettings) as settings:
            return settings
    except ConfigError as error:
        raise KeyFolderError(str(error)) from error


class KeyFolder:
    """The PIN keys and the master key of one cluster. Every method raises KeyFolderError or OSError."""

    def __init__(self, folder: Path) -> None:
        layout = Layout(folder, 0)
        self._folder = folder
        self._paths = {KeyKind.PIN: layout.pin_key_file, KeyKind.MASTER: layout.master_key_file}

    @cached_property
    def _hsm(self) -> Hsm:
        if advice := extras.lacking("hsm"):
            raise KeyFolderError(advice)
        return Hsm(read_hsm_settings(self._folder))

    @property
    def kinds(self) -> list[KeyKind]:
        """Return the kinds of key that the cluster has. An upgraded cluster may have no master key yet."""
        return [kind for kind, path in self._paths.items() if kind is KeyKind.PIN or path.exists()]

    def label(self, kind: KeyKind) -> str | None:
        """Return the label of the key that wraps this file, or None if the file is not wrapped."""
        try:
            wrapped = wrapped_in(self._paths[kind].read_bytes(), kind)
        except ValueError as error:
            raise KeyFolderError(f"{self._paths[kind]} {error}") from error
        return wrapped.label if wrapped else None

    def read(self, kind: KeyKind) -> tuple[bytes, ...]:
        path = self._paths[kind]
        content = path.read_bytes()
        try:
            if wrapped := wrapped_in(content, kind):
                return self._hsm.unwrap(wrapped)
            return pin_keys_in(content) if kind is KeyKind.PIN else master_keys_in(content)
        except ValueError as error:
            raise KeyFolderError(f"{path} {error}") from error
        except HsmError as error:
            raise KeyFolderError(f"{path}: {error}") from error

    def add(self, kind: KeyKind, key: bytes) -> None:
        """Append a key to its file, wrapped in the same way as the PIN keys. The caller holds the folder's lock."""
        path = self._paths[kind]
        keys = (*(self.read(kind) if path.exists() else ()), key)
        if len(keys) > KEYS_MAX:
            raise KeyFolderError(f"{path} holds at most {KEYS_MAX} keys")
        write_secret(path, self._content(kind, keys, self.label(KeyKind.PIN)))

    def rewrite(self, label: str | None, *, create_key: bool = False) -> list[Path]:
        """Wrap all keys with the HSM's key `label`, or store them unwrapped if it is None. Return the files.

        Each file is replaced atomically and names its own wrapping key, so an interrupted call loses nothing.
        """
        with folder_lock(self._paths[KeyKind.PIN].parent):
            keys = {kind: self.read(kind) for kind in self.kinds}
            if create_key and label is not None:
                try:
                    self._hsm.create_key(label)
                except HsmError as error:
                    raise KeyFolderError(str(error)) from error
            contents = {self._paths[kind]: self._content(kind, held, label) for kind, held in keys.items()}
            for path, content in contents.items():
                write_secret(path, content)
        return list(contents)

    def _content(self, kind: KeyKind, keys: Sequence[bytes], label: str | None) -> bytes:
        if label is None:
            listed = key_file_content(keys) if kind is KeyKind.PIN else master_content_of(keys)
            return keys[0] if len(keys) == 1 else listed
        try:
            return wrapped_content(kind, self._hsm.wrap(keys, label))
        except HsmError as error:
            raise KeyFolderError(str(error)) from error
