"""Sets up a temporary cluster with the networks, disks and clocks that the chosen faults need."""

from __future__ import annotations

import contextlib
import os
import secrets
import shutil
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from cluster.chaos import shim
from cluster.chaos.network import Network, open_network
from cluster.chaos.shim import Shim
from cluster.chaos.volumes import Volume, open_volume
from cluster.operations import lifecycle
from cluster.setup import simulator
from kibubu_shared.admin.layout import (
    API,
    CONNECTORS,
    EDGE,
    FRAUD,
    NODE_IDS,
    REVIEW,
    SIMULATOR,
    SMS,
    Launch,
    Layout,
    free_port_base,
)
from kibubu_shared.admin.nodes.services import process_environment
from kibubu_shared.admin.progress import Say

Need = Literal["prometheus", "network", "hub", "shim", "strace", "volumes", "faketime", "cgroup", "platform"]


@dataclass(slots=True)
class ChaosTestbed:
    layout: Layout
    network: Network | None = None
    shims: dict[str, Shim] = field(default_factory=dict)
    volumes: dict[str, Volume] = field(default_factory=dict)
    keep: bool = False  # the files stay for inspection


@contextmanager
def open_testbed(
    beside: Layout, needs: Collection[Need], say: Say, *, keep: bool = False,
    start: Callable[[ChaosTestbed], None] | None = None,
) -> Iterator[ChaosTestbed]:  # fmt: skip
    """Yield a running demo cluster, or the processes that `start` starts instead, and remove it afterwards."""
    home = beside.home / "temporary" / f"chaos-{secrets.token_hex(4)}"
    home.mkdir(parents=True, mode=0o700)
    say(f"starting a temporary cluster in {home}")
    try:
        with contextlib.ExitStack() as stack:
            prepared = _prepare(stack, beside, home, needs)
            prepared.keep = keep
            stack.callback(lifecycle.down, prepared.layout, lambda _: None)
            if is_whole := "platform" in needs:
                simulator.switch_on(prepared.layout)
            if start is not None:
                start(prepared)
            else:
                lifecycle.up(prepared.layout, lambda _: None, with_prometheus="prometheus" in needs, with_sms=is_whole)
            yield prepared
            keep = prepared.keep
            if keep:
                say(f"left for inspection: {_copy(prepared, home)}")
    finally:
        if not keep:
            shutil.rmtree(home, ignore_errors=True)


def _prepare(stack: contextlib.ExitStack, beside: Layout, home: Path, needs: Collection[Need]) -> ChaosTestbed:
    """Create the networks, volumes and shims, which must exist before any process starts."""
    plain = Layout(home=home, port_base=free_port_base(), python=beside.python, fraud_model_dir=beside.fraud_model_dir)
    testbed = ChaosTestbed(plain)
    if "network" in needs or "hub" in needs:
        testbed.network = stack.enter_context(open_network(home, with_hub="hub" in needs))
    if "volumes" in needs:
        for node_id in NODE_IDS:
            image = home / "volumes" / f"{node_id}.image"
            testbed.volumes[node_id] = stack.enter_context(open_volume(image, plain.data_dir(node_id)))
    if "shim" in needs:
        library = shim.build(home / "shim")
        for node_id in NODE_IDS:
            plain.data_dir(node_id).mkdir(parents=True, exist_ok=True, mode=0o700)
            testbed.shims[node_id] = Shim(library, home / "shim" / f"{node_id}.control", plain.data_dir(node_id))
    testbed.layout = Layout(
        home=home,
        port_base=plain.port_base,
        python=beside.python,
        fraud_model_dir=beside.fraud_model_dir,
        hosts=testbed.network.hosts if testbed.network else {},
        launches=_launches(testbed, shares_clock="platform" in needs),
    )
    return testbed


def _launches(testbed: ChaosTestbed, *, shares_clock: bool) -> dict[str, Launch]:
    launches = testbed.network.launches() if testbed.network else {}
    for node_id, one in testbed.shims.items():
        launches[node_id] = Launch(launches.get(node_id, Launch()).prefix, one.environment())
    if shares_clock:
        path = os.pathsep.join((str(shim.STARTUP_FOLDER), process_environment()["PYTHONPATH"]))
        for name in (*NODE_IDS, FRAUD, EDGE, SMS, REVIEW, API, CONNECTORS, SIMULATOR):
            launch = launches.get(name, launches[NODE_IDS[0]])
            launches[name] = Launch(launch.prefix, {**launch.environment, "PYTHONPATH": path})
    return launches


def _copy(testbed: ChaosTestbed, home: Path) -> Path:
    """Copy the volumes' files into the home folder before the volumes are deleted, and return that folder."""
    for node_id, volume in testbed.volumes.items():
        with contextlib.suppress(shutil.Error):  # A volume cannot be read after a power cut.
            shutil.copytree(volume.folder, home / "kept" / node_id, dirs_exist_ok=True)
    return home
