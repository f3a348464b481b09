"""The releases in /opt/kibubu: whether one can run this host's services, and `kibubu host use`, which makes it the
current one. A release is asked in a process of its own, by names that every release since 0.1.0 has."""

from __future__ import annotations

import http.client
import json
import re
import subprocess
import tomllib
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

from cluster.host.services import ETC, NODE, PROGRAM, ROOT, SERVICES, HostError, Service, under

ANSWER_S_MAX = 2.0
_READ_FILES = """
import importlib, json, pathlib, sys
refusals = {}
for name, module, file in json.loads(sys.argv[1]):
    try:
        importlib.import_module(module).load_config(pathlib.Path(file))
    except Exception as error:
        refusals[name] = str(error)
try:
    from node.ledger.ruleset import NEWEST
except ImportError:
    NEWEST = 1
print(json.dumps([refusals, NEWEST]))
"""


def examine(release: Path, services: Sequence[Service], root: Path) -> tuple[dict[str, str], int]:
    """Why it refuses a service's configuration, by service, and the newest version of the ledger's rules that it
    knows. Raises HostError."""
    files = [(one.name, one.config_module, str(under(root, one.config_file))) for one in services]
    python = release / "bin" / "python"
    try:
        done = subprocess.run([python, "-c", _READ_FILES, json.dumps(files)], capture_output=True, check=True, cwd=ROOT)
    except (OSError, subprocess.CalledProcessError) as error:
        raise HostError(f"{python} does not run") from error
    refusals, rules = json.loads(done.stdout)
    return refusals, rules


def use(version: str, root: Path = ROOT) -> str:
    """Moves the link, and returns a warning if there is one. Raises HostError, and then has changed nothing."""
    link = under(root, PROGRAM)
    versions = sorted(path.name for path in link.parent.glob("[!.]*") if path != link)
    if version not in versions:
        raise HostError(f"VERSION: must be a folder of {link.parent} ({', '.join(versions)}), is {version!r}")
    services = [one for one in SERVICES.values() if under(root, one.config_file).exists()]
    if not services:
        raise HostError(f"there is no {ETC}/SERVICE/config.toml, so nothing shows that {version} can run here")
    refusals, rules_known = examine(link.with_name(version), services, root)
    in_force = _rules_in_force(root) if NODE in services else 0
    if in_force is not None and in_force > rules_known:
        raise HostError(
            f"{version} knows the ledger's rules up to version {rules_known}, but version {in_force} is in force: the "
            "only way back is a backup of before. Nothing was changed"
        )
    for name, reason in refusals.items():
        raise HostError(f"{version} cannot run {name}: {reason}. Nothing was changed")
    moved = link.with_name(".current")
    moved.unlink(missing_ok=True)
    moved.symlink_to(version)
    moved.replace(link)
    return "the node does not answer; a release that is too old for its ledger will not start" * (in_force is None)


def configuration_of(service: Service, root: Path) -> dict[str, Any]:
    """Empty where the file cannot be read, which `examine` reports."""
    try:
        return tomllib.loads(under(root, service.config_file).read_text(encoding="utf-8"))
    except (OSError, ValueError):
        return {}


def metrics_at(address: str) -> tuple[str, str] | None:
    """The page and its Date header, never through a proxy; None = no answer."""
    try:
        with closing(http.client.HTTPConnection(address, timeout=ANSWER_S_MAX)) as connection:
            connection.request("GET", "/metrics")
            answer = connection.getresponse()
            return answer.read().decode(errors="replace"), answer.getheader("Date", "")
    except (OSError, http.client.HTTPException):
        return None


def _rules_in_force(root: Path) -> int | None:
    address = configuration_of(NODE, root).get("listen", {}).get("metrics")
    if not address or (answer := metrics_at(address)) is None:
        return None
    found = re.search(r"^kibubu_rules_version (\d+)", answer[0], re.MULTILINE)
    return int(found[1]) if found else 1  # release 0.1.0 has no such metric, and only the first rules
