"""Installs the Debian packages that Kibubu can use: Prometheus, and for tests Redis, Chromium and fault injectors.

Missing packages are installed only when running as root with apt, and unless KIBUBU_INSTALL_PACKAGES is 0. Otherwise a
message gives the command, and everything else still runs. The programs that test deploy/ come from conda-forge, if
micromamba is installed.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

DEBIAN_PACKAGES = {"prometheus": "prometheus"}  # Maps each program to its package.
EDGE_TEST_PACKAGES = {"redis-server": "redis-server"}
HEADLESS_SHELL = "/usr/lib/chromium/chromium-headless-shell"  # The script in /usr/bin does not pass signals on.
BROWSER_PACKAGES = {HEADLESS_SHELL: "chromium-headless-shell", "chromedriver": "chromium-driver"}
NETAVARK = "/usr/lib/podman/netavark"
TEST_PACKAGES = {  # Mostly for `kibubu chaos`, which skips the faults whose tools are missing.
    "curl": "curl",
    "debootstrap": "debootstrap",  # Builds the root file system of the test hosts.
    "faketime": "faketime",
    "gcc": "build-essential",
    "ip": "iproute2",
    "kill": "procps",
    "mkfs.ext4": "e2fsprogs",
    "nats-server": "nats-server",
    NETAVARK: "netavark",  # buildah needs it even when a container has no network of its own.
    "nft": "nftables",
    "npm": "npm",  # Installs axe-core, which checks the console's accessibility.
    "nsenter": "util-linux",
    "pg_ctlcluster": "postgresql",  # The console's tests start their own server.
    "rclone": "rclone",  # Serves an append-only backup repository.
    "restic": "restic",
    "scp": "openssh-client",
    "openssl": "openssl",
    "softhsm2-util": "softhsm2",  # A PKCS#11 token in software.
    "strace": "strace",
    "systemd-analyze": "systemd",
    "systemd-nspawn": "systemd-container",
    **EDGE_TEST_PACKAGES,
    **BROWSER_PACKAGES,
}
CONDA_PACKAGES = {  # Debian lacks these programs, or has versions that are too old.
    "docker-compose": "docker-compose",
    "helm": "kubernetes-helm=4",
    "buildah": "buildah",
    "etcd": "etcd",
    "kube-apiserver": "kubernetes-server",
    "kubectl": "kubernetes-client",
}
TEST_CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "kibubu-tests"
CONDA_PREFIX = TEST_CACHE / "conda"
SETTING = "KIBUBU_INSTALL_PACKAGES"
_POLICY = Path("/usr/sbin/policy-rc.d")
_APT_LISTS = Path("/var/lib/apt/lists")
_APT_TIMEOUT_S = 300
_CONDA_TIMEOUT_S = 900


def missing_programs(wanted: Mapping[str, str]) -> list[str]:
    return [program for program in wanted if shutil.which(program) is None]


def ensure_packages(wanted: Mapping[str, str] = DEBIAN_PACKAGES) -> list[str]:
    """Install the missing packages if permitted, and return the lines to show (empty if nothing was missing)."""
    missing = missing_programs(wanted)
    if not missing:
        return []
    packages = sorted({wanted[program] for program in missing})
    if _is_off() or os.geteuid() != 0 or shutil.which("apt-get") is None:
        reason = f"{SETTING} is 0" if _is_off() else "installing needs root and apt"
        return [f"continuing without {', '.join(missing)}, because {reason}: sudo apt-get install {' '.join(packages)}"]
    _announce(f"{', '.join(packages)} with apt")
    problem = _install(packages)
    if problem:
        return [f"apt could not install {', '.join(packages)} ({problem}): continuing without"]
    return [f"installed {', '.join(packages)} with apt"]


def conda_program(name: str) -> str | None:
    """Return the path of one of the `CONDA_PACKAGES` programs, from `CONDA_PREFIX` or else from the PATH."""
    return shutil.which(name, path=CONDA_PREFIX / "bin") or shutil.which(name)


def ensure_conda_packages() -> list[str]:
    """Install the `CONDA_PACKAGES` if a program is missing, and return the lines to show."""
    missing = ", ".join(program for program in CONDA_PACKAGES if conda_program(program) is None)
    if not missing:
        return []
    if _is_off():
        return [f"continuing without {missing}, because {SETTING} is 0"]
    if shutil.which("micromamba") is None:
        return [f"{missing}: not installed, and installing them needs micromamba: continuing without them"]
    _announce(f"{missing} with micromamba")
    action = "install" if (CONDA_PREFIX / "conda-meta").is_dir() else "create"
    command = ["micromamba", action, "-qy", "-p", str(CONDA_PREFIX), "--override-channels", "-c", "conda-forge"]
    if problem := _problem_of([*command, *sorted(set(CONDA_PACKAGES.values()))], os.environ, _CONDA_TIMEOUT_S):
        return [f"micromamba could not install {missing} ({problem}): continuing without"]
    return [f"installed {missing} with micromamba, in {CONDA_PREFIX}"]


def is_offered(maker: str) -> bool:
    """Return whether this user is root and apt has this vendor's repository. Asking apt itself would take a second."""
    return os.geteuid() == 0 and any(_APT_LISTS.glob(f"*{maker}*_Packages*"))


def _is_off() -> bool:
    return os.environ.get(SETTING) == "0"


def _announce(what: str) -> None:
    print(f"installing {what}; {SETTING}=0 turns this off", file=sys.stderr, flush=True)


def _install(packages: list[str]) -> str:
    """Install the packages with apt. Return the error message, or "" on success."""
    environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    commands = (["apt-get", "update", "-qq"], ["apt-get", "install", "-qq", "-y", "--no-install-recommends", *packages])
    with _no_service_starts():
        for command in commands:
            if problem := _problem_of(command, environment, _APT_TIMEOUT_S):
                return problem
    return ""


def _problem_of(command: list[str], environment: Mapping[str, str], timeout_s: int) -> str:
    """Run a command. Return its error message, or "" on success."""
    try:
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=timeout_s, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    return (done.stderr.strip().splitlines() or ["no reason given"])[-1] if done.returncode else ""


@contextmanager
def _no_service_starts() -> Iterator[None]:
    """Stop Debian from starting a package's service on installation, because Kibubu starts its own process."""
    if _POLICY.exists():
        yield
        return
    _POLICY.write_text("#!/bin/sh\nexit 101\n", encoding="utf-8")
    _POLICY.chmod(0o755)
    try:
        yield
    finally:
        _POLICY.unlink(missing_ok=True)


if __name__ == "__main__":
    for line in (*ensure_packages({**DEBIAN_PACKAGES, **TEST_PACKAGES}), *ensure_conda_packages()):
        print(line)
