"""The test's hosts are apart from this machine, and leave nothing on it."""

import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from cluster.chaos.network import run
from tests.hosts.machines import Machine, why_impossible
from tests.hosts.manual import MANUAL, Page, blocks_in
from tests.hosts.sites import until
from tests.install.debian_base import debian_base

HOLDER = """
from tests.hosts.machines import Machine, machine_room
with machine_room() as room:
    for name in ("services", "host1"):
        Machine(room, name).power_on()
    input(f"{room}\\n")
"""


@pytest.mark.long
@pytest.mark.timeout(1_500)  # It may have to build the Debian base.
def test_a_killed_test_leaves_nothing():
    if reason := why_impossible():
        pytest.skip(reason)
    command, checkout = [sys.executable, "-c", HOLDER], MANUAL.parents[1]
    with subprocess.Popen(command, cwd=checkout, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
        room = Path(holder.stdout.readline().strip())
        host = Machine(room, "host1")
        host.run("useradd only-on-host1; setsid sleep 3600 &> /dev/null &")
        assert [line.split()[0] for line in host.run("ip route").splitlines()] == ["192.0.2.0/24"]
        assert host.run("cat /proc/1/comm; systemctl is-system-running") == "systemd\nrunning\n"
        assert "only-on-host1" not in (debian_base() / "etc/passwd").read_text()
        cgroups = [link.resolve() for link in room.glob("cgroups/*")]
        for script in ("# on host1\nfalse\ntrue", "# on host1: this is refused\ntrue"):
            with pytest.raises(AssertionError, match="exit code"):
                Page(room, "backups.md").run(*blocks_in(f"```sh\n{script}\n```"))
        assert "only-on-host1" not in Path("/etc/passwd").read_text()
        assert room.name not in Path("/proc/mounts").read_text()
        assert "host1" not in run("ip", "link")
        processes = psutil.Process(host.pid).children(recursive=True)
        assert "sleep" in [process.name() for process in processes]
        holder.kill()
    until(lambda: not room.exists() and not any(map(psutil.Process.is_running, processes)), "the hosts to go")
    assert cgroups
    assert not any(map(Path.exists, cgroups))
