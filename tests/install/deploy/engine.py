"""Runs a container engine for `docker compose`: Podman's Docker API, with runc, in a test's isolated namespaces."""

import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml

from cluster.packages import NETAVARK
from tests.install.deploy.chart import program
from tests.install.deploy.images import COMPOSE, Images
from tests.install.deploy.isolation import Isolated

# `make packages` leaves these out, because no test needs them by default.
_PROGRAMS = ("podman", "runc", "catatonit", "iptables", str(Path(NETAVARK).with_name("aardvark-dns")))
_SOCKET = "unix:///run/podman.sock"
# A relative cgroup keeps a container within its caller's limits. Some machines allow fewer files than Compose asks for.
_WITHIN_LIMITS = {"cgroup_parent": ".", "ulimits": {"nofile": 4_096, "nproc": 4_096}}
_CONTAINERS_CONF = f"""
[containers]
cgroups = "no-conmon"
[network]
network_backend = "netavark"
network_config_dir = "/run/networks"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
helper_binaries_dir = ["{Path(NETAVARK).parent}"]
"""
_STORAGE_CONF = """
[storage]
driver = "overlay"
graphroot = "{folder}/store"
runroot = "/run/containers/storage"
options.additionalimagestores = ["{images}/store"]
"""


def skip_without_engine() -> None:
    program("docker-compose")
    if missing := [Path(one).name for one in _PROGRAMS if not shutil.which(one)]:
        pytest.skip(f"the container engine needs: apt-get install {' '.join(missing)}")


@contextmanager
def engine(network: Isolated, images: Images, changes: Mapping[str, dict]) -> Iterator[None]:
    """Let the network's commands use `docker compose` and `podman`. `changes` adds to the Compose file's services."""
    folder = network.folder / "engine"
    folder.mkdir()
    services = {name: _WITHIN_LIMITS | changes.get(name, {}) for name in {*COMPOSE, *changes}}
    (folder / "compose.yaml").write_text(yaml.safe_dump({"services": services}))
    (folder / "containers.conf").write_text(_CONTAINERS_CONF)
    (folder / "storage.conf").write_text(_STORAGE_CONF.format(folder=folder, images=images.folder))
    (folder / "docker").write_text(
        f'#!/bin/sh\nshift\nCOMPOSE_FILE=$COMPOSE_FILE:{folder}/compose.yaml exec {program("docker-compose")} "$@"\n'
    )
    (folder / "docker").chmod(0o755)
    network.environment |= {
        "PATH": f"{folder}:{network.environment['PATH']}",
        "CONTAINERS_CONF": str(folder / "containers.conf"),
        "CONTAINERS_STORAGE_CONF": str(folder / "storage.conf"),
        "DOCKER_HOST": _SOCKET,
    }
    network.run("mount", "-t", "tmpfs", "tmpfs", "/run")  # This also hides any engine that the machine runs.
    network.start("podman", "podman", "system", "service", "--time=0", _SOCKET)
    network.wait_for(lambda: network.run("docker", "compose", "ls"))
    try:
        yield
    finally:
        network.run("podman", "rm", "--all", "--force", "--time=0")  # Their cgroups would outlive the namespaces.
