"""Implements `kibubu host check`, which checks whether this host can run its bundle, before or after the start."""

from __future__ import annotations

import os
import pwd
import stat
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from cluster.host import machine, releases
from cluster.host.bundle import Manifest, digest, installed
from cluster.host.certificate_rules import broken_rule, ends_soon
from cluster.host.findings import OK, PROBLEM, WARNING, Finding, or_ok
from cluster.host.installing import belongs_to, holds_foreign_files, service_of
from cluster.host.service_files import CA, CERT, KEY
from cluster.host.services import ETC, NODE, PROGRAM, ROOT, HostError, Service, under
from cluster.operations.backups import failure_of
from kibubu_shared.process import extras
from kibubu_shared.process.master_key_file import MASTER_KEY_SETTING, master_fingerprints_in

HSM_ANSWER_S_MAX = 60
_INSTALL = "install this host's bundle again"
_MAKE = "run `kibubu host make`, and install this host's bundle"


def check(root: Path = ROOT) -> list[Finding]:
    """Run all checks and return the findings. Raises HostError if no bundle is installed or the user is not root."""
    manifest = installed(root)
    if manifest is None:
        raise HostError("no bundle is installed here: `kibubu host install BUNDLE`")
    if root == ROOT and os.geteuid() != 0:
        raise HostError("only root can read the files of all services")
    services = manifest.own_services()
    reserve_mib = releases.configuration_of(NODE, root).get("storage", {}).get("reserve_mib")
    reserve_mib = reserve_mib if isinstance(reserve_mib, int) else machine.RESERVE_MIB_DEFAULT
    of_certificates = [one for service in services if service.role for one in certificate(service, manifest.host, root)]
    return [
        *machine.clock(manifest),
        *(machine.disk(under(root, NODE.data), reserve_mib) if NODE in services else ()),
        *machine.names(manifest),
        *or_ok(list(_ports(services, root)), "ports", "free, or in use by their services"),
        *or_ok(of_certificates, "certificates", "valid, each for its role"),
        *or_ok(list(files(manifest, root)), "files", "as installed, and closed to other users"),
        *((*_master_key(root), *_hsm(root)) if NODE in services else ()),
        *or_ok(list(_program(services, root)), "program", f"accepts the settings of {', '.join(manifest.services)}"),
    ]


def _ports(services: list[Service], root: Path) -> Iterator[Finding]:
    for service in services:
        config = releases.configuration_of(service, root)
        inbound = [partner.get("inbound", {}).get("listen", "") for partner in config.get("partners", {}).values()]
        for address in (*config.get("listen", {}).values(), *inbound):
            with suppress(ValueError):  # The service's own configuration check reports a bad address.
                yield from machine.port(service, str(address))


def certificate(service: Service, host: str, root: Path) -> Iterator[Finding]:
    folder = under(root, service.etc)
    try:
        chain, trusted = (x509.load_pem_x509_certificates((folder / name).read_bytes()) for name in (CERT, CA))
        key = load_pem_private_key((folder / KEY).read_bytes(), None)
    except (OSError, ValueError, TypeError):
        yield Finding(PROBLEM, "certificates", f"the certificates in {folder} cannot be read", _INSTALL)
        return
    if key.public_key() != chain[0].public_key():
        yield Finding(PROBLEM, "certificates", f"{folder / KEY} is not the key of {CERT}", _INSTALL)
    elif rule := broken_rule(chain, trusted, service.role, host):
        yield Finding(PROBLEM, "certificates", f"{folder / CERT} {rule}", f"if the clock is right, {_MAKE}")
    elif ends_soon(chain[0]):
        yield Finding(WARNING, "certificates", f"{folder / CERT} expires on {chain[0].not_valid_after_utc:%F}", _MAKE)
    elif all(map(ends_soon, trusted)):
        yield Finding(
            WARNING,
            "certificates",
            f"the CA certificate in {folder} expires soon",
            "renew it: docs/operate/hosts/keys.md",
        )


def files(manifest: Manifest, root: Path) -> Iterator[Finding]:
    for name, expected in manifest.digests.items():
        path, service = under(root, Path(name)), service_of(Path(name))
        if not path.exists():
            yield Finding(PROBLEM, "files", f"{path} is missing", _INSTALL)
            continue
        if digest(path.read_bytes()) != expected:
            yield Finding(WARNING, "files", f"{path} was changed by hand", "make the change in the plan instead")
        if service is not None:
            yield from _closed(path, service, root)
    for service in manifest.own_services():
        if under(root, service.data).exists():
            yield from _closed(under(root, service.data), service, root)
    for path in sorted(under(root, ETC).glob("*.env")):  # The operator writes these, with the backups' passwords.
        yield from _private(path)
    for path in under(root, ETC).rglob("ca.key"):
        yield Finding(
            PROBLEM, "files", f"{path} can issue certificates for any role", "keep it only on the workstation"
        )


def _private(path: Path) -> Iterator[Finding]:
    if (mode := stat.S_IMODE(path.stat().st_mode)) & 0o077:
        yield Finding(PROBLEM, "files", f"{path} is open to other users ({mode:04o})", f"chmod go= {path}")


def _closed(path: Path, service: Service, root: Path) -> Iterator[Finding]:
    yield from _private(path)
    if root == ROOT and (not belongs_to(path, service.user) or holds_foreign_files(path, service.user)):
        yield Finding(
            PROBLEM, "files", f"{path} is not entirely owned by {service.user}", f"chown -R {service.user}: {path}"
        )


def _master_key(root: Path) -> Iterator[Finding]:
    name = releases.configuration_of(NODE, root).get(MASTER_KEY_SETTING)
    if not name:
        text = "the node has no master key, so personal data is not encrypted"
        yield Finding(WARNING, "keys", text, "run `kibubu host master-key`, and install this host's bundle")
        return
    path = under(root, NODE.etc / str(name))
    try:
        yield Finding(OK, "keys", f"the master key is {master_fingerprints_in(path.read_bytes())[-1]}")
    except (OSError, ValueError) as error:
        yield Finding(PROBLEM, "keys", f"the master key {path} cannot be used: {error}", _INSTALL)


def _hsm(root: Path) -> Iterator[Finding]:
    """Load the keys as the node's user, because root may reach a token that the node cannot."""
    if "hsm" not in releases.configuration_of(NODE, root):
        return
    command: list[str | Path] = [
        under(root, PROGRAM) / "bin" / "python",
        "-m",
        "node.check_keys",
        "--config",
        under(root, NODE.config_file),
    ]
    user: dict[str, Any] = {}
    try:
        if root == ROOT:
            own = pwd.getpwnam(NODE.user)
            user = {"user": own.pw_uid, "group": own.pw_gid, "extra_groups": os.getgrouplist(NODE.user, own.pw_gid)}
        done = subprocess.run(
            command, env={"PATH": os.defpath}, cwd=ROOT, capture_output=True, text=True, timeout=HSM_ANSWER_S_MAX,
            check=False, **user,
        )  # fmt: skip
        failure = failure_of(done) if done.returncode else ""
    except (KeyError, OSError, subprocess.TimeoutExpired) as error:
        failure = str(error)
    if failure:
        yield Finding(PROBLEM, "hsm", failure, "correct this before the node next starts: docs/operate/hsm.md")
    else:
        yield Finding(OK, "hsm", "the node's user can load the keys")


def _program(services: list[Service], root: Path) -> Iterator[Finding]:
    release = under(root, PROGRAM)
    try:
        refusals, _ = releases.examine(release, services, root)
    except HostError as error:
        yield Finding(PROBLEM, "program", str(error), f"install Kibubu beside {PROGRAM}, and link that to it")
        return
    if root == ROOT and not all(path.stat().st_mode & stat.S_IXOTH for path in (release, release.parent)):
        yield Finding(PROBLEM, "program", "is not readable by the services' users", f"chmod -R a+rX {release.parent}")
    for service in services:
        extra = extras.OF_SERVICE[service.name]
        if lacking := extras.missing(extra):
            text = f"{service.name} lacks {', '.join(lacking)}"
            yield Finding(PROBLEM, "program", text, f"install the wheel again, with the extra [{extra}]")
        elif service.name in refusals:
            yield Finding(PROBLEM, "program", refusals[service.name], f"correct it in the plan, {_MAKE}")
