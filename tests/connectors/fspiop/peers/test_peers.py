"""Runs the tests of inside.py against Mojaloop's own programs, which the lock files beside this one pin.

Those programs listen on every interface, and their defaults name other hosts. Each test therefore runs in a network
namespace that has only loopback, and in a process namespace that ends with it.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.home import cache_folder
from tests.turns import in_turns

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(1_200)]
FOLDER = Path(__file__).resolve().parent
# npm has no current release of the scheme adapter, but the toolkit depends on its library.
PACKAGES = {"scheme-adapter": "scheme-adapter", "testing-toolkit": "testing-toolkit", "current-sdk": "testing-toolkit"}
AS_ROOT = () if os.geteuid() == 0 else ("--map-root-user",)
ISOLATED = (
    "unshare", *AS_ROOT, "--net", "--pid", "--mount-proc", "--fork", "--kill-child",
    "sh", "-ec", 'ip link set lo up; "$@"', "isolated",
)  # fmt: skip


def installed(name: str) -> Path:
    """Return the peer's node_modules, which is kept in the user's cache until its lock file changes."""
    digest = hashlib.sha256((FOLDER / name / "package-lock.json").read_bytes()).hexdigest()[:16]
    folder = cache_folder(os.environ) / f"{name}-{digest}"
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "complete").exists():
            for file in ("package.json", "package-lock.json"):
                shutil.copy(FOLDER / name / file, folder)
            command = ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"]
            done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
            assert done.returncode == 0, done.stderr
            (folder / "complete").touch()
    return folder / "node_modules"


@pytest.mark.parametrize("name", in_turns(PACKAGES))
def test_transfers_complete_with(name: str, tmp_path: Path) -> None:
    if missing := [one for one in ("node", "npm", "unshare", "ip", "redis-server", "openssl") if not shutil.which(one)]:
        pytest.skip(f"{', '.join(missing)} must be installed")
    trial = subprocess.run([*ISOLATED, "true"], capture_output=True, text=True, check=False)
    if trial.returncode:
        pytest.skip(f"this machine allows no network namespace: {trial.stderr.strip()}")
    test = f"{FOLDER / 'inside.py'}::test_{name.replace('-', '_')}"
    command = [*ISOLATED, sys.executable, "-m", "pytest", "--tb=short", f"--basetemp={tmp_path}/t", test]
    command += ["-p", "no:cacheprovider"]
    environment = os.environ | {"PEER_MODULES": str(installed(PACKAGES[name]))}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
