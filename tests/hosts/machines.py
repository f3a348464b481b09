"""Boots Debian machines under systemd-nspawn, each with its own systemd, journal, SSH server, network and disk.

A machine's disk is an overlay on the Debian base. No device joins the machines' network to the real one.
All machines read one pipe, which the process that made the room holds open. However that process ends, the machines
end with it, and a last process removes their cgroups and their folder.
"""

import functools
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from cluster.chaos.network import NetworkError, run
from tests.install.debian_base import debian_base, why_no_debian_base

HOSTS = ("host1", "host2", "host3")
WORKSTATION, SERVICES = "workstation", "services"
ADDRESSES = {WORKSTATION: "192.0.2.10", **{name: f"192.0.2.1{name[-1]}" for name in HOSTS}, SERVICES: "192.0.2.20"}
PYTHON = f"/media/python/bin/python{sysconfig.get_python_version()}"  # This checkout's Python. Debian's is too old.
COMMAND_S_MAX = 1_200
BOOT_S_MAX = 180
_UNSHARE = ("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
_NSPAWN = (
    "systemd-nspawn", "--boot", "--directory=root", "--private-network", "--register=no", "--keep-unit",
    "--link-journal=no", "--resolv-conf=off", "--timezone=off", "--console=pipe",
)  # fmt: skip
_NEEDED = ("systemd-nspawn", "nsenter", "ip", "ssh-keygen", "prometheus", "promtool", "redis-server", "pg_ctlcluster")
_PATH = "/usr/local/bin:/usr/sbin:/usr/bin"
# The holder is process 1 of a namespace around the machine, so the kernel kills the machine when the holder ends.
# The real kernel keeps what a killed machine has written, synced or not, so a `volatile` disk omits the syncs.
_HOLD = """
mount -t tmpfs tmpfs /run
rm -rf work/work
mount -t overlay -o volatile,lowerdir=base,upperdir=disk,workdir=work overlay root
("$@" || kill $$) < /dev/null &
trap exit TERM
cat <&3 3<&- &
wait $!
"""
_JOIN_CGROUPS = """
echo $$ > holder
for cgroup in ../cgroups/*; do mkdir "$cgroup/$0"; echo $$ > "$cgroup/$0/cgroup.procs"; done
exec "$@" 3<&0
"""
# Files are removed many at once, because a disk that discards freed blocks makes each removal wait.
_SWEEP = """
cat
for cgroup in $(readlink -e "$0"/cgroups/*); do
  for try in $(seq 300); do find "$cgroup" -depth -type d -exec rmdir {} + 2> /dev/null && break; sleep 0.2; done
done
find "$0" -xdev -type f -print0 | xargs -0 -P 32 -n 100 rm -f
find "$0" -xdev -mindepth 7 -prune -print0 | xargs -0 -P 32 -n 10 rm -rf --one-file-system
for try in 1 2 3 4 5; do rm -rf --one-file-system "$0" && break; sleep 1; done
"""
_MASKED = ("apt-daily.timer", "apt-daily-upgrade.timer", "e2scrub_all.timer", "e2scrub_reap.service")
# A backup that began on the hour would change what the test finds in the repository.
_TIMER_NEVER_DUE = "[Timer]\nOnCalendar=\nOnCalendar=2199-01-01\n"


class BootError(Exception):
    pass


@functools.cache
def why_impossible() -> str:
    """Return why this machine cannot run the hosts, or "" if it can. To find out, it boots one."""
    if reason := why_no_debian_base():
        return reason
    if missing := [name for name in _NEEDED if not shutil.which(name)]:
        return f"the hosts need {', '.join(missing)}"
    debian_base()
    try:
        with machine_room() as room:
            (machine := Machine(room, SERVICES)).power_on()
            code, output = machine.call(f"{PYTHON} -c 'import ctypes, sqlite3, ssl'")
    except (BootError, NetworkError, OSError) as error:
        return f"systemd-nspawn cannot boot a host on this machine: {error}"
    return f"this checkout's Python does not run on a minimal Debian: {output}" if code else ""


class Machine:
    def __init__(self, room: Path, name: str) -> None:
        self.name, self._room, self._folder = name, room, room / name

    @property
    def pid(self) -> int:
        """The process ID of the machine's systemd, as the real machine sees it."""
        return int((self._folder / "pid").read_text())

    def path(self, inside: str) -> Path:
        """Return the path by which the test reaches one of the running machine's files."""
        return Path(f"/proc/{self.pid}/root{inside}")

    def call(self, script: str, user: str = "") -> tuple[int, str]:
        """Run a script in a login shell, and return its exit code and output."""
        user = user or ("engineer" if self.name == WORKSTATION else "root")
        enter = ("nsenter", "--all", f"--target={self.pid}")
        become = ("setpriv", f"--reuid={user}", f"--regid={user}", "--init-groups", "--reset-env")
        shell = ("env", "LANG=C.UTF-8", "bash", "-lc", f"cd\nset -euo pipefail\n{script}")
        with tempfile.TemporaryFile("a+", errors="replace") as output:  # A pipe would wait for background jobs.
            code = subprocess.call(
                [*enter, *become, *shell], stdin=subprocess.DEVNULL, stdout=output, stderr=output,
                env={"PATH": _PATH}, umask=0o022, start_new_session=True, timeout=COMMAND_S_MAX,
            )  # fmt: skip
            output.seek(0)
            return code, output.read()

    def run(self, script: str, user: str = "") -> str:
        code, output = self.call(script, user)
        assert code == 0, f"on {self.name}, exit code {code}:\n{script}\n{output}"
        return output

    def journal(self, unit: str = "kibubu-*") -> str:
        return self.run(f"journalctl --output=cat --unit='{unit}'", "root")

    def power_on(self) -> None:
        """Boot the machine. It is newly installed unless it still has its disk."""
        is_new = not self._folder.exists()
        if is_new:
            self._install()
        self._boot()
        self._plug_in()
        if is_new and self.name == WORKSTATION:
            self._add_engineer()

    def power_off(self) -> None:
        """Pull the network cable, so that no peer is notified, and then kill all processes."""
        self.run("ip link del eth0", "root")
        (holder,) = psutil.Process(int((self._folder / "holder").read_text())).children()
        holder.kill()
        holder.wait(COMMAND_S_MAX)
        for cgroup in self._room.glob(f"cgroups/*/{self.name}"):
            _wait(lambda cgroup=cgroup: _removed_cgroup(cgroup), f"{cgroup} is still in use")

    def destroy(self) -> None:
        self.power_off()
        shutil.rmtree(self._folder)

    def _boot(self) -> None:
        nspawn = (*_NSPAWN, f"--machine={self.name}", *(f"--bind-ro={one}" for one in self._binds()))
        command = ("sh", "-ec", _JOIN_CGROUPS, self.name, *_UNSHARE, "sh", "-ec", _HOLD, "holder", *nspawn)
        lifeline = os.open(self._room / "lifeline", os.O_RDONLY | os.O_NONBLOCK)
        os.set_blocking(lifeline, True)
        (self._folder / "holder").write_text("")
        with os.fdopen(lifeline) as stdin, (self._folder / "console").open("w") as console:
            subprocess.run(
                ["setsid", "--fork", *command], stdin=stdin, stdout=console, stderr=console, cwd=self._folder,
                env={"PATH": _PATH}, umask=0o022, check=True,
            )  # fmt: skip
        try:
            (self._folder / "pid").write_text(str(_wait(self._systemd, "systemd did not start")))
        except psutil.NoSuchProcess:
            raise BootError((self._folder / "console").read_text()[-1_000:]) from None
        self.call("systemctl is-system-running --wait", "root")

    def _systemd(self) -> int | None:
        """Return the ID of the machine's systemd once it answers. Raise NoSuchProcess if the boot has failed."""
        if not (written := (self._folder / "holder").read_text()):
            return None
        holder = psutil.Process(int(written))
        if holder.status() == psutil.STATUS_ZOMBIE:
            raise psutil.NoSuchProcess(holder.pid)
        for process in holder.children(recursive=True):  # A parent is listed before its children.
            with suppress(OSError, psutil.NoSuchProcess):
                if process.name() == "systemd" and Path(f"/proc/{process.pid}/root/run/systemd/private").exists():
                    return process.pid
        return None

    def _binds(self) -> list[str]:
        binds = [f"{Path(__file__).with_name('inside')}:/media/test", f"{self._room}/environments:/media/environments"]
        binds.append(f"{Path(sys.base_prefix).resolve()}:/media/python")
        if self.name == WORKSTATION:
            binds += [f"{shutil.which(name)}:/usr/bin/{name}" for name in ("prometheus", "promtool")]
        if self.name == SERVICES:  # It runs the real machine's servers.
            binds += ["/usr", f"{sysconfig.get_path('purelib')}:/media/libraries"]
        return binds

    def _plug_in(self) -> None:
        switch = ("nsenter", "--net", f"--target={Machine(self._room, SERVICES).pid}", "ip", "link")
        address = ("address", f"02:00:00:00:00:{ADDRESSES[self.name][-2:]}")
        if self.name == SERVICES:
            run(*switch, "add", "eth0", *address, "type", "bridge")
        else:
            run(*switch, "add", self.name, "type", "veth", "peer", "name", "eth0", *address, "netns", str(self.pid))
            run(*switch, "set", self.name, "master", "eth0", "up")
        self.run(f"ip address add {ADDRESSES[self.name]}/24 dev eth0; ip link set eth0 up", "root")

    def _install(self) -> None:
        """Write the files in which this machine differs from the base."""
        hosts = ["127.0.0.1 localhost", *(f"{at} {name}.example.org {name}" for name, at in ADDRESSES.items())]
        files = {
            "etc/hostname": f"{self.name}\n",
            "etc/hosts": "\n".join(hosts) + "\n",
            "etc/machine-id": "",
            "etc/resolv.conf": "",
            "etc/ssh/ssh_config.d/quick.conf": "KexAlgorithms curve25519-sha256\n",  # The default is much slower.
            **{f"etc/systemd/system/{name}": "" for name in _MASKED},  # An empty unit is masked.
            "etc/systemd/system/kibubu-.timer.d/never.conf": _TIMER_NEVER_DUE,
            "usr/local/bin/python3": f'#!/bin/sh\nexec {PYTHON} -S /media/test/installer.py python3 "$@"\n',
        }
        if self.name in HOSTS:
            files["root/.ssh/authorized_keys"] = (self._room / "engineer.pub").read_text()
        for name, text in files.items():
            path = self._folder / "disk" / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        run("chmod", "-R", "u=rwX,go=rX", str(self._folder / "disk"))
        (self._folder / "disk/usr/local/bin/python3").chmod(0o755)
        (self._folder / "base").symlink_to(debian_base())
        for name in ("work", "root"):
            (self._folder / name).mkdir()

    def _add_engineer(self) -> None:
        """Add the user who may log in to the hosts. All machines have the base's SSH host key."""
        self.run("useradd --create-home --shell /bin/bash engineer", "root")
        self.run('mkdir .ssh; echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" > .ssh/known_hosts')
        key = self.path("/home/engineer/.ssh/id_ed25519")
        shutil.copy(self._room / "engineer", key)
        self.run("chown engineer: /home/engineer/.ssh/id_ed25519", "root")


def _wait(condition, failure: str):
    end_s = time.monotonic() + BOOT_S_MAX
    while not (found := condition()):
        if time.monotonic() > end_s:
            raise BootError(failure)
        time.sleep(0.2)
    return found


def _removed_cgroup(cgroup: Path) -> bool:
    with suppress(OSError):
        for folder, _, _ in os.walk(cgroup, topdown=False):
            Path(folder).rmdir()
    return not cgroup.exists()


def _own_cgroups() -> list[Path]:
    """Return this process's cgroup in each hierarchy that systemd manages, of cgroups version 2 and version 1."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    mounts = {"": ("/sys/fs/cgroup", "/sys/fs/cgroup/unified"), "name=systemd": ("/sys/fs/cgroup/systemd",)}
    found = [Path(f"{mount}{own[name]}") for name in mounts if name in own for mount in mounts[name]]
    return [folder for folder in found if (folder / "cgroup.procs").exists()]


@contextmanager
def machine_room():
    """Yield a folder for machines. When the block ends, they are killed and the folder is removed."""
    room = Path(tempfile.mkdtemp(prefix="kibubu-hosts-"))
    for name in ("environments", "cgroups"):
        (room / name).mkdir()
    os.mkfifo(room / "lifeline")
    held = os.open(room / "lifeline", os.O_RDWR)
    with (room / "lifeline").open() as lifeline:
        sweeper = subprocess.Popen(["sh", "-c", _SWEEP, room], stdin=lifeline, start_new_session=True)
    try:
        for number, parent in enumerate(_own_cgroups()):
            (room / "cgroups" / str(number)).symlink_to(parent / room.name)
            (parent / room.name).mkdir()
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(room / "engineer"))
        yield room
    finally:
        os.close(held)
        sweeper.wait()
