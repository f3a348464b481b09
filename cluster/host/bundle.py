"""Packs and unpacks bundles: tar archives of one host's files, with a manifest that the host keeps once installed."""

from __future__ import annotations

import hashlib
import io
import re
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import msgspec

from cluster.host.services import ETC, ROOT, SERVICES, HostError, Service, under

MANIFEST = ETC / "installed.json"
_OURS = re.compile(
    rf"{ETC}/({'|'.join(SERVICES)})(/\w[\w.-]*)+|/etc/(systemd/system|sysusers\.d|tmpfiles\.d)/kibubu[\w.-]+", re.ASCII
)


class Manifest(msgspec.Struct, frozen=True):
    version: Literal[1]
    cluster_id: str
    origin: str  # A random ID of the plan folder; another folder may have other keys.
    host: str
    addresses: dict[str, str]  # The addresses of all hosts, by name.
    clocks: dict[str, str]  # The other nodes' metrics addresses, whose responses carry their time.
    services: list[str]
    digests: dict[str, str]  # Each file's SHA-256, by path.
    create_time_ns: int = 0

    def own_services(self) -> list[Service]:
        return [SERVICES[name] for name in self.services]


@dataclass(frozen=True, slots=True)
class Bundle:
    manifest: Manifest
    files: Mapping[Path, bytes]


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def digests_of(files: Mapping[Path, bytes]) -> dict[str, str]:
    return {str(path): digest(content) for path, content in files.items()}


def encoded(manifest: Manifest) -> bytes:
    return msgspec.json.format(msgspec.json.encode(manifest))


def pack(bundle: Bundle) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for path, content in {MANIFEST: encoded(bundle.manifest), **bundle.files}.items():
            member = tarfile.TarInfo(str(path.relative_to(ROOT)))
            member.size, member.mode, member.mtime = len(content), 0o400, bundle.manifest.create_time_ns // 10**9
            archive.addfile(member, io.BytesIO(content))
    return packed.getvalue()


def unpack(packed: bytes) -> Bundle:
    """Return the bundle in an archive. Raises HostError if it is damaged or contains an unexpected path."""
    try:
        with tarfile.open(fileobj=io.BytesIO(packed), mode="r:") as archive:
            files = {ROOT / one.name: packed[one.offset_data : one.offset_data + one.size] for one in archive}
        manifest = msgspec.json.decode(files.pop(MANIFEST, b""), type=Manifest)
    except (tarfile.TarError, msgspec.DecodeError) as error:
        raise HostError(f"BUNDLE: is not a complete bundle that this release can read ({error})") from error
    if digests_of(files) != manifest.digests:
        raise HostError("BUNDLE: is damaged or cut short; copy it again")
    for path in manifest.digests:
        if not _OURS.fullmatch(path):
            raise HostError(f"BUNDLE: {path} is not a file that this release installs")
    return Bundle(manifest, files)


def installed(root: Path) -> Manifest | None:
    """Return the installed bundle's manifest, or None if no bundle is installed. Raises HostError if it is damaged."""
    path = under(root, MANIFEST)
    try:
        return msgspec.json.decode(path.read_bytes(), type=Manifest)
    except FileNotFoundError:
        return None
    except msgspec.DecodeError as error:
        raise HostError(f"{path}: {error}; remove it, and install this host's bundle again") from error
