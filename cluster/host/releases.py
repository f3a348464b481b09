"""Checks whether a release in /opt/kibubu can run this host's services, and implements `kibubu host use`.

The check runs in that release's own Python, and uses only names that every release since 0.1.0 has.
"""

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
COMPILE_S_MAX = 300  # half of what `kibubu restart --with` allows its command
_READ_FILES = """
import gc, importlib, json, pathlib, sys, tomllib
gc.disable()
refusals = {}
for name, module, file in json.loads(sys.argv[1]):
    try:
        config = importlib.import_module(module).load_config(pathlib.Path(file))
        if "hsm" in tomllib.loads(pathlib.Path(file).read_text("utf-8-sig")) and not hasattr(config, "hsm"):
            refusals[name] = "it cannot use an HSM; unwrap the keys and remove the settings of the HSM first"
    except Exception as error:
        refusals[name] = str(error)
try:
    from node.ledger.ruleset import NEWEST
except ImportError:
    NEWEST = 1
print(json.dumps([refusals, NEWEST]))
gc.freeze()
"""


def examine(release: Path, services: Sequence[Service], root: Path) -> tuple[dict[str, str], int]:
    """Return a release's error for each configuration that it refuses, and the newest ledger rules that it supports.

    Raises HostError if the release does not run.
    """
    files = [(one.name, one.config_module, str(under(root, one.config_file))) for one in services]
    python = release / "bin" / "python"
    try:
        done = subprocess.run([python, "-c", _READ_FILES, json.dumps(files)], capture_output=True, check=True, cwd=ROOT)
    except (OSError, subprocess.CalledProcessError) as error:
        raise HostError(f"{python} does not run") from error
    refusals, rules = json.loads(done.stdout)
    return refusals, rules


def use(version: str, root: Path = ROOT) -> str:
    """Point /opt/kibubu/current at a release, and return a warning or "". On HostError, nothing has changed."""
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
            f"{version} knows the ledger's rules up to version {rules_known}, but version {in_force} is "
            "in force: the only way back is to restore an earlier backup. Nothing was changed"
        )
    for name, reason in refusals.items():
        raise HostError(f"{version} cannot run {name}: {reason}. Nothing was changed")
    warnings = [_compile_kernels(link.with_name(version))]
    if in_force is None:
        warnings.append("the node does not answer; a release that is too old for its ledger will not start")
    moved = link.with_name(".current")
    moved.unlink(missing_ok=True)
    moved.symlink_to(version)
    moved.replace(link)
    return "\n".join(filter(None, warnings))


def _compile_kernels(release: Path) -> str:
    """Compile what the release's wheel did not bring for this Python and processor. Return a warning or ""."""
    if not any(release.glob("lib/python*/site-packages/cluster/kernels.py")):  # Releases before 0.4.0 lack it.
        return ""
    command = ["nice", str(release / "bin" / "python"), "-m", "cluster.kernels"]
    try:
        subprocess.run(command, capture_output=True, text=True, check=True, cwd=ROOT, timeout=COMPILE_S_MAX)
    except subprocess.CalledProcessError as error:
        reason = error.stderr.strip().rpartition("\n")[2]
    except subprocess.TimeoutExpired:
        reason = f"compiling took more than {COMPILE_S_MAX} s"
    else:
        return ""
    return f"the services will compile their kernels when they start: {reason}"


def configuration_of(service: Service, root: Path) -> dict[str, Any]:
    """Return a service's configuration, or an empty one if the file is unreadable, which `examine` reports."""
    try:
        return tomllib.loads(under(root, service.config_file).read_text(encoding="utf-8"))
    except OSError, ValueError:
        return {}


def metrics_at(address: str) -> tuple[str, str] | None:
    """Return a metrics page and its Date header, or None if there is no answer. No proxy is used."""
    try:
        with closing(http.client.HTTPConnection(address, timeout=ANSWER_S_MAX)) as connection:
            connection.request("GET", "/metrics")
            answer = connection.getresponse()
            return answer.read().decode(errors="replace"), answer.getheader("Date", "")
    except OSError, http.client.HTTPException:
        return None


def _rules_in_force(root: Path) -> int | None:
    address = configuration_of(NODE, root).get("listen", {}).get("metrics")
    if not address or (answer := metrics_at(address)) is None:
        return None
    found = re.search(r"^kibubu_rules_version (\d+)", answer[0], re.MULTILINE)
    return int(found[1]) if found else 1  # Release 0.1.0 lacks this metric and has only version 1.
