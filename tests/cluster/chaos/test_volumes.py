"""A volume that loses power keeps exactly what was synced."""

import os
import subprocess
from contextlib import ExitStack

import pytest

from cluster.chaos.scenarios import forbidden
from cluster.chaos.testbed import open_volume

pytestmark = pytest.mark.long


@pytest.mark.parametrize("container_started", [False, True])
def test_a_volume_works_again_after_a_power_cut(tmp_path, container_started) -> None:
    if reasons := forbidden(("volumes",)):
        pytest.skip("; ".join(reasons))
    with open_volume(tmp_path / "image", tmp_path / "mounted") as volume, ExitStack() as stack:
        with (volume.folder / "synced").open("wb", buffering=0) as file:
            file.write(b"kept")
            os.fsync(file.fileno())
        (volume.folder / "not-synced").write_bytes(b"lost")
        if container_started:  # A new mount namespace keeps a copy of every mount.
            command = ["unshare", "--mount", "sh", "-c", "echo; exec cat"]
            container = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
            assert container.stdout.readline() == b"\n"
        volume.cut_power()
        volume.restore_power()
        (volume.folder / "new").write_bytes(b"written")
        contents = {file.read_bytes() for file in volume.folder.iterdir() if file.is_file()}
    assert contents - {b""} == {b"kept", b"written"}
