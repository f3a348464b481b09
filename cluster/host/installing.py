"""Implements `kibubu host install`. Each file is replaced atomically, because running services reload their files."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from cryptography import x509

from cluster.host.bundle import MANIFEST, Bundle, Manifest, digest, encoded, installed
from cluster.host.service_files import CA, MASTER_KEY, PIN_KEY, SYSUSERS, TMPFILES
from cluster.host.services import ETC, NODE, ROOT, SERVICES, UNITS, HostError, Service, under
from kibubu_shared.admin.access.certificate_authority import trusted, write_atomically
from kibubu_shared.admin.access.certificates import INDEX_KEY
from kibubu_shared.process.key_formats import master_fingerprints_in, pin_fingerprints_in

SERVICE_FILE_MODE, SYSTEM_FILE_MODE = 0o400, 0o644


def install(bundle: Bundle, root: Path = ROOT, *, overwrite: bool = False) -> list[Path]:
    """Install a bundle and return the changed paths.

    Users are created only if `root` is /. Raises HostError or OSError.
    """
    if root == ROOT and os.geteuid() != 0:
        raise HostError("only root can install a bundle; --root FOLDER unpacks it elsewhere")
    before = installed(root)
    _refuse_foreign(bundle, before, root)
    _refuse_losing_master_key(bundle, root)
    if before is None and root == ROOT:
        _refuse_other_users(bundle.manifest)
    if not overwrite:
        _refuse_losses(bundle, before, root)
    changed = [path for path, content in bundle.files.items() if not service_of(path) and _put(root, path, content)]
    if root == ROOT:
        _run("systemd-sysusers", str(SYSUSERS))
        _run("systemd-tmpfiles", "--create", str(TMPFILES))
    changed += [path for path, content in bundle.files.items() if service_of(path) and _put(root, path, content)]
    gone = [path for path in map(Path, before.digests if before else ()) if path not in bundle.files]
    for path in gone:
        under(root, path).unlink(missing_ok=True)
    _put(root, MANIFEST, encoded(bundle.manifest))
    return changed + gone


def next_steps(changed: Sequence[Path], manifest: Manifest) -> list[str]:
    """Return the commands that put the changes into effect. Certificates and the PIN key are reloaded automatically."""
    steps = ["systemctl daemon-reload"] if any(path.parent == UNITS for path in changed) else []
    for service in SERVICES.values():
        keys = (service.etc / name for name in ("session.key", INDEX_KEY, MASTER_KEY))
        read_at_start = (service.config_file, UNITS / f"{service.user}.service", *keys)
        if any(path in read_at_start or path.parent == service.etc / "files" for path in changed):
            steps.append(f"systemctl {'restart' if service.name in manifest.services else 'stop'} {service.user}")
    return steps


def service_of(path: Path) -> Service | None:
    return next((service for service in SERVICES.values() if path.is_relative_to(service.etc)), None)


def belongs_to(path: Path, user: str) -> bool:
    try:
        return path.owner() == user
    except FileNotFoundError:  # Its service has just removed it.
        return True
    except KeyError:
        return False


def holds_foreign_files(folder: Path, user: str) -> bool:
    return not all(belongs_to(path, user) for path in folder.glob("*") if path.name != "lost+found")


def _refuse_other_users(manifest: Manifest) -> None:
    """Refuse to take over a data folder with another user's files, since their running service would lose access."""
    for service in manifest.own_services():
        if holds_foreign_files(service.data, service.user):
            raise HostError(
                f"{service.data} holds another user's files: stop their service, then `useradd --system "
                f"--user-group {service.user}` and `chown -R {service.user}: {service.data}`"
            )


def _refuse_foreign(bundle: Bundle, before: Manifest | None, root: Path) -> None:
    new = bundle.manifest
    if before is not None and (before.cluster_id, before.host) != (new.cluster_id, new.host):
        raise HostError(f"BUNDLE: is for {new.host} of {new.cluster_id}; this is {before.host} of {before.cluster_id}")
    if before is not None and before.origin == new.origin:
        return
    for path, content in bundle.files.items():
        here = under(root, path)
        if here.exists() and _is_another_key(path, here, content):
            raise HostError(
                f"BUNDLE: was made with another {path.name} than {path}: make it in the folder that has "
                f"this cluster's keys. Remove {ETC} and the data only if this host is permanently leaving "
                "its cluster"
            )


def _refuse_losing_master_key(bundle: Bundle, root: Path) -> None:
    """Refuse to replace or remove the installed master key, even with --overwrite. It may be the last copy."""
    path = NODE.etc / MASTER_KEY
    try:
        own = master_fingerprints_in(under(root, path).read_bytes())[-1]
    except FileNotFoundError, ValueError:  # A damaged file is replaced.
        return
    content = bundle.files.get(path)
    if content is None and NODE.name not in bundle.manifest.services:
        return  # The node has moved to another host, and this one must not keep its secrets.
    if content is None or own not in master_fingerprints_in(content):
        raise HostError(
            f"BUNDLE: lacks the master key {own} in {path}, without which personal data cannot be decrypted. Make the "
            "bundle in the newest copy of the plan's folder, or first copy that file to keys/master.key there"
        )


def _is_another_key(path: Path, here: Path, content: bytes) -> bool:
    if path.name == CA:
        keys = [one.public_key() for one in trusted(here.parent)]
        return not any(one.public_key() in keys for one in x509.load_pem_x509_certificates(content))
    if path != NODE.etc / PIN_KEY:
        return False
    try:
        return pin_fingerprints_in(here.read_bytes()) != pin_fingerprints_in(content)  # Either file may be wrapped.
    except ValueError:
        return True


def _refuse_losses(bundle: Bundle, before: Manifest | None, root: Path) -> None:
    new, known = bundle.manifest, before.digests if before else {}
    if before is not None and new.create_time_ns < before.create_time_ns:
        raise HostError(
            "BUNDLE: is older than the one that is installed, and may lack newer keys; --overwrite installs it anyway"
        )
    for name in new.digests | known:
        here = under(root, Path(name))
        if here.exists() and digest(here.read_bytes()) not in (known.get(name), new.digests.get(name)):
            raise HostError(
                f"{name} was written by hand: copy the changes that you want to keep into the plan, then pass "
                "--overwrite"
            )


def _put(root: Path, path: Path, content: bytes) -> bool:
    """Write a file atomically, and correct its owner and mode. Return whether the content changed."""
    target, service = under(root, path), service_of(path)
    for folder in reversed(target.parents):
        if not folder.exists():
            folder.mkdir()
            folder.chmod(0o755)  # Regardless of the umask. Each service's own folder restricts access.
    differs = not target.exists() or target.read_bytes() != content
    written = target.with_name(f".{target.name}.new") if differs else target
    if differs:
        write_atomically(written, content, SERVICE_FILE_MODE)
    written.chmod(SERVICE_FILE_MODE if service else SYSTEM_FILE_MODE)
    if service and root == ROOT:
        shutil.chown(written, service.user, service.user)
    written.replace(target)
    return differs


def _run(*command: str) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise HostError(f"{' '.join(command)}: {done.stderr.strip()}; fix that, and install the bundle again")
