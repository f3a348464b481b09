"""Sets up a temporary cluster with the networks, disks and clocks that the chosen faults need.

A volume is a small loop-mounted file system for a node's data, which can be filled up or lose power.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import secrets
import shutil
import struct
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Literal

from cluster.chaos import shim
from cluster.chaos.network import Network, open_network, run
from cluster.chaos.shim import Shim
from cluster.operations import lifecycle
from cluster.setup import edges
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

VOLUME_BYTES = 768 << 20  # The image is sparse, so only used space counts.
_SHUTDOWN = 0x8004587D  # EXT4_IOC_SHUTDOWN, the same number for XFS
_WITHOUT_LOG_FLUSH = struct.pack("I", 2)
_TIMEOUT_S = 60
_BUSY_S = 15.0
_FILLER = "filler"
_PIECE_BYTES = 1 << 20

Need = Literal["prometheus", "network", "hub", "shim", "strace", "volumes", "faketime", "cgroup", "platform"]


class VolumeError(Exception):
    """The machine does not allow creating or mounting a loop file system.

    The message has the command and its output.
    """


_run = partial(run, timeout_s=_TIMEOUT_S, failure=VolumeError)


class Volume:
    """Puts a node's data on a small loop-mounted file system, which can be filled up or lose power.

    A power cut is the file system's shutdown ioctl without a log flush, so unsynced data is really lost.
    """

    def __init__(self, image: Path, folder: Path) -> None:
        self._image = image
        self.folder = folder

    def create(self) -> None:
        self._image.parent.mkdir(parents=True, exist_ok=True)
        with self._image.open("wb") as file:
            file.truncate(VOLUME_BYTES)
        _run("mkfs.ext4", "-q", str(self._image))
        self.mount()
        self.folder.chmod(0o700)

    def mount(self) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        _run("mount", "-o", "loop", str(self._image), str(self.folder))

    def unmount(self) -> None:
        """Unmount the volume, retrying while it is busy.

        A killed process holds its files until its last thread ends.
        """
        end_s = time.monotonic() + _BUSY_S
        while True:
            try:
                _run("umount", str(self.folder))
                return
            except VolumeError:
                if time.monotonic() > end_s:
                    raise
            time.sleep(0.05)

    def cut_power(self) -> None:
        """Make every further write and sync fail. Call `restore_power` to see what reached the disk."""
        descriptor = os.open(self.folder, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, _SHUTDOWN, _WITHOUT_LOG_FLUSH)
        finally:
            os.close(descriptor)

    def restore_power(self) -> None:
        """Mount what had reached the disk when the power was cut.

        A container that started while the volume was mounted keeps the dead file system alive, and mounting the same
        image would return that file system. The image is then replaced by a copy, which gets a new loop device.
        """
        self.unmount()
        if _run("losetup", "--associated", str(self._image)):
            copy = self._image.with_suffix(".copy")
            _run("cp", "--sparse=always", str(self._image), str(copy))
            copy.replace(self._image)
        self.mount()

    def fill(self) -> int:
        """Use up all free space, and return the number of bytes taken."""
        taken = 0
        descriptor = os.open(self.folder / _FILLER, os.O_CREAT | os.O_WRONLY, 0o600)
        try:
            for piece in (_PIECE_BYTES, 4096):
                with contextlib.suppress(OSError):
                    while True:
                        os.posix_fallocate(descriptor, taken, piece)
                        taken += piece
        finally:
            os.close(descriptor)
        return taken

    def make_room(self) -> None:
        (self.folder / _FILLER).unlink(missing_ok=True)


@contextmanager
def open_volume(image: Path, folder: Path) -> Iterator[Volume]:
    """Mount a new volume and delete it after the block. Raises VolumeError if the machine does not allow it."""
    volume = Volume(image, folder)
    try:
        volume.create()
        yield volume
    finally:
        if os.path.ismount(folder):
            volume.unmount()
        image.unlink(missing_ok=True)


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
                edges.switch_on_simulator(prepared.layout)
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
    hosts = testbed.network.hosts if testbed.network else {}
    testbed.layout = replace(plain, hosts=hosts, launches=_launches(testbed, shares_clock="platform" in needs))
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
