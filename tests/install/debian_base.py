"""Builds a minimal Debian root file system, on which tests boot hosts and build container images.

It has this machine's Debian release and comes from this machine's apt mirror. It is built once and kept in the tests'
cache, so callers must copy it or mount an overlay on it, and never write to it.
"""

import fcntl
import hashlib
import os
import platform
import shutil
import subprocess
from pathlib import Path

from cluster.packages import TEST_CACHE

PACKAGES = (
    "ca-certificates", "curl", "dbus", "iproute2", "openssh-server", "procps", "python3", "python3-venv", "restic",
    "systemd", "systemd-sysv",
)  # fmt: skip
# A failed or killed debootstrap leaves neither processes nor mounts when it has namespaces of its own.
_UNSHARE = ("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
_BUILD_S_MAX = 1_200


def why_no_debian_base() -> str:
    """Return why this machine cannot provide the base, or "" if it can."""
    if os.geteuid() != 0:
        return "only root can build and use a Debian root file system"
    if _folder().exists():
        return ""
    if missing := [name for name in ("debootstrap", "apt-get", "unshare") if not shutil.which(name)]:
        return f"building a Debian root file system needs {', '.join(missing)}"
    if subprocess.run([*_UNSHARE, "true"], capture_output=True).returncode:
        return "this machine allows no namespaces"
    if not (mirror := _mirror()):
        return f"apt lists no Debian mirror for the release {_release()!r}"
    index = f"{mirror}/dists/{_release()}/InRelease"
    if subprocess.run(["wget", "-q", "--tries=2", "--timeout=20", "-O", os.devnull, index]).returncode:
        return "the Debian mirror in apt's sources does not answer"
    return ""


def debian_base() -> Path:
    """Return the root file system's folder. The first call on a machine builds it, which takes a minute or two."""
    folder = _folder()
    TEST_CACHE.mkdir(parents=True, exist_ok=True)
    with folder.with_suffix(".lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            unfinished = folder.with_suffix(".unfinished")
            shutil.rmtree(unfinished, ignore_errors=True)
            _build(unfinished)
            unfinished.rename(folder)
    return folder


def _build(root: Path) -> None:
    options = ("--variant=minbase", f"--include={','.join(PACKAGES)}")
    done = subprocess.run(
        [*_UNSHARE, "debootstrap", *options, _release(), root, _mirror()],
        stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=_BUILD_S_MAX, umask=0o022,
    )  # fmt: skip
    assert done.returncode == 0, f"debootstrap failed:\n{done.stdout[-2_000:]}{done.stderr}"
    for archive in root.glob("var/cache/apt/archives/*.deb"):
        archive.unlink()


def _folder() -> Path:
    return TEST_CACHE / f"debian-{_release()}-{hashlib.sha256(' '.join(PACKAGES).encode()).hexdigest()[:8]}"


def _release() -> str:
    try:
        return platform.freedesktop_os_release().get("VERSION_CODENAME", "")
    except OSError:
        return ""


def _mirror() -> str:
    filters = ("Origin: Debian", f"Codename: {_release()}", "Component: main")
    command = ["apt-get", "indextargets", "--format", "$(REPO_URI)", *filters]
    return subprocess.run(command, capture_output=True, text=True).stdout.partition("\n")[0].rstrip("/")
