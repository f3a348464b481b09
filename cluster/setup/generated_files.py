"""Writes a local cluster's configuration files without losing the user's edits.

The folder `generated` holds the checksum of what was last written to each file. A file with other content has been
edited. It stays, and the generated text goes beside it as NAME.new.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path

from cluster.profile.local import link_profile
from cluster.profile.reading import ProfileError
from kibubu_shared.admin.atomic_file import atomic_path
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.progress import Say


def write_config(layout: Layout, name: str, text: str, say: Say = lambda _: None) -> bool:
    """Write a service's configuration unless the user has edited it. Return whether the file changed."""
    file, new = layout.config_file(name), text.encode()
    record, offered = layout.home / "generated" / name, file.with_name(f"{file.name}.new")
    old = file.read_bytes() if file.exists() else None
    if old is not None and old != new:
        if not record.exists():  # Releases up to 0.3.0 kept no checksums, and rewrote the files at every start.
            _write(copy := file.with_name(f"{file.name}.old"), old)
            say(f"{file} is from an earlier release and was rewritten; any edits of yours are in {copy.name}")
        elif _checksum(old) not in record.read_bytes():
            _write(offered, new)
            say(f"kept {file}, which you edited; merge {offered.name} into it, or delete it to have it rewritten")
            return False
        _write(record, _checksum(old) + _checksum(new))  # An interruption may leave either text.
    _write(file, new)
    _write(record, _checksum(new))
    offered.unlink(missing_ok=True)
    return old != new


@contextmanager
def restored_on_refusal(layout: Layout) -> Iterator[None]:
    """Restore an existing home's configuration and its link to the profile if the block raises ProfileError.

    Some mistakes show only in the ledger, and its nodes need their configuration before they can be asked.
    """

    def files() -> set[Path]:
        return {file for name in ("config", "generated") for file in layout.home.glob(f"{name}/*") if file.is_file()}

    before = {file: file.read_bytes() for file in files()}
    linked = layout.profile_link.readlink() if layout.profile_link.is_symlink() else None
    try:
        yield
    except ProfileError:
        if before:
            for file, content in before.items():
                _write(file, content)
            for file in files() - before.keys():
                file.unlink()
            link_profile(layout, linked)
        raise


def _checksum(content: bytes) -> bytes:
    return f"{sha256(content).hexdigest()}\n".encode()


def _write(path: Path, content: bytes) -> None:
    if not path.exists() or path.read_bytes() != content:
        path.parent.mkdir(exist_ok=True, mode=0o700)
        with atomic_path(path) as partial:
            partial.write_bytes(content)
