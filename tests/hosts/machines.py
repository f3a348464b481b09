"""Machines made of namespaces, each with its own network, processes, name, users and root folder. Of the real machine
they see /usr and Python, read-only. No device joins their network to the real one.

They all read one pipe, which the process that made the room holds open. However that process ends, they end with it,
and a last one removes their folder.
"""

import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from contextlib import contextmanager
from pathlib import Path

import psutil

from cluster.chaos.network import NetworkError, run
from tests.hosts.inside.programs import ask

HOSTS = ("host1", "host2", "host3")
WORKSTATION, SERVICES = "workstation", "services"
ADDRESSES = {WORKSTATION: "192.0.2.10", **{name: f"192.0.2.1{name[-1]}" for name in HOSTS}, SERVICES: "192.0.2.20"}
PYTHON = Path(sys.executable).resolve()
COMMAND_S_MAX = 1_200
_ENGINEER = 1_000
_UNSHARE = ("unshare", "--mount", "--net", "--pid", "--uts", "--ipc", "--fork", "--kill-child")
_NEEDED = ("unshare", "nsenter", "setpriv", "ip", "scp", "curl", "restic", "prometheus", "systemd-sysusers")
_FOLDERS = (
    "dev", "proc", "sys", "opt", "root", "srv", "mnt", "tmp", "var/tmp", "var/lib", "var/cache", "var/log/journal",
    "etc/systemd/system", "etc/profile.d", ".local/bin", ".local/sbin",
)  # fmt: skip
_OF_ETC = ("alternatives", "ld.so.cache", "login.defs", "os-release", "pam.d", "protocols", "security", "services")
_BOOT = """
mount -t proc proc proc
mount -o bind,ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/null /dev/zero /dev/random /dev/urandom /dev/fd /dev/stdin /dev/stdout /dev/stderr dev
mkdir -m 1777 dev/shm
pivot_root . mnt
umount -l /mnt
hostname -F /etc/hostname
ip link set lo up
"""
# Many at once, because a disk that discards freed blocks makes each removal wait.
_SWEEP = """
cat
find "$0" -xdev -type f -print0 | xargs -0 -P 32 -n 100 rm -f
find "$0" -xdev -mindepth 7 -prune -print0 | xargs -0 -P 32 -n 10 rm -rf --one-file-system
for try in 1 2 3 4 5; do rm -rf --one-file-system "$0" && break; sleep 1; done
"""


def why_impossible() -> str:
    if os.geteuid() != 0:
        return "only root can make hosts out of namespaces"
    if missing := [name for name in _NEEDED if not shutil.which(name)]:
        return f"the hosts need {', '.join(missing)}"
    try:
        run(*_UNSHARE, "--mount-proc", "ip", "link", "add", "type", "veth")
    except NetworkError as error:
        return f"this machine allows no namespaces: {error}"
    return ""


class Machine:
    def __init__(self, room: Path, name: str) -> None:
        self.name, self.root, self._room = name, room / name, room
        self._door = room / "doors" / name

    def path(self, inside: str) -> Path:
        return self.root / inside.lstrip("/")

    def call(self, script: str, user: str = "") -> tuple[int, str]:
        user = user or ("engineer" if self.name == WORKSTATION else "root")
        with tempfile.TemporaryFile("a+", errors="replace") as output, Path(os.devnull).open() as nothing:
            files = (nothing.fileno(), output.fileno(), output.fileno())
            code = ask(self._door / "socket", ["shell", user, f"set -euo pipefail\n{script}"], files, COMMAND_S_MAX)
            output.seek(0)
            return code, output.read()

    def run(self, script: str, user: str = "") -> str:
        code, output = self.call(script, user)
        assert code == 0, f"on {self.name}, exit code {code}:\n{script}\n{output}"
        return output

    def journal(self, unit: str = "*") -> str:
        return "".join(path.read_text() for path in sorted(self.path("/var/log/journal").glob(f"{unit}.service")))

    @property
    def pid(self) -> int:
        """Of the process that holds its namespaces."""
        return int((self._door / "pid").read_text())

    def power_on(self) -> None:
        """As a new machine, with nothing on it."""
        self._lay_out()
        lifeline = os.open(self._room / "lifeline", os.O_RDONLY | os.O_NONBLOCK)
        os.set_blocking(lifeline, True)
        noted = ("sh", "-c", 'echo $$ > "$0"; exec "$@"', self._door / "pid")
        with (
            os.fdopen(lifeline) as stdin,
            (self._door / "console").open("w") as console,
            subprocess.Popen(
                ["setsid", "--fork", *noted, *_UNSHARE, "sh", "-ec", self._boot_script()],
                stdin=stdin, stdout=subprocess.PIPE, stderr=console, env={"PATH": "/usr/sbin:/usr/bin"}, umask=0o022,
            ) as booting,
        ):  # fmt: skip
            assert booting.stdout.readline() == b"up\n", (self._door / "console").read_text()
        self._plug_in()

    def destroy(self) -> None:
        """The cable goes first, so that nobody hears of it; then the power, then the disk."""
        self.run("ip link del eth0", "root")
        (init,) = psutil.Process(self.pid).children()
        init.kill()
        init.wait(COMMAND_S_MAX)
        (self._door / "socket").unlink()
        shutil.rmtree(self.root)

    def _plug_in(self) -> None:
        if self.name == SERVICES:
            self.run("ip link add eth0 address 02:00:00:00:00:20 type bridge")
        else:
            switch = ("nsenter", "--net", f"--target={Machine(self._room, SERVICES).pid}", "ip", "link")
            card = ("name", "eth0", "address", f"02:00:00:00:00:{ADDRESSES[self.name][-2:]}", "netns", str(self.pid))
            run(*switch, "add", self.name, "type", "veth", "peer", *card)
            run(*switch, "set", self.name, "master", "eth0", "up")
        self.run(f"ip address add {ADDRESSES[self.name]}/24 dev eth0; ip link set eth0 up", "root")

    def _boot_script(self) -> str:
        mounts = [
            ("/usr", "/usr", "ro"),
            (self.root / ".local", "/usr/local", "rw"),
            (Path(__file__).with_name("inside"), "/media/test", "ro"),
            (self._room / "environments", "/media/environments", "ro"),
            (self._door, "/run/init", "rw"),
        ]
        if sys.base_prefix != "/usr":
            mounts += [(path, str(path), "ro") for path in (Path(sys.base_prefix, "lib"), PYTHON)]
        if self.name == WORKSTATION:
            mounts.append((self._door.parent, "/run/hosts", "ro"))
        if self.name == SERVICES:
            mounts.append((sysconfig.get_path("purelib"), "/media/libraries", "ro"))
        lines = [("mount", "--bind", self.root, self.root), ("cd", self.root)]
        for source, target, mode in mounts:
            make = ("mkdir", "-p") if Path(source).is_dir() else ("install", "-D", os.devnull)
            lines += [(*make, f".{target}"), ("mount", "-o", f"bind,{mode}", source, f".{target}")]
        script = "\n".join(shlex.join(map(str, line)) for line in lines)
        return f"{script}{_BOOT}exec {PYTHON} /media/test/init.py"

    def _lay_out(self) -> None:
        for folder in (self._door, *map(self.path, _FOLDERS)):
            folder.mkdir(parents=True, exist_ok=True)
        for name in ("tmp", "var/tmp"):
            self.path(name).chmod(0o1777)
        for name in ("bin", "sbin", "lib", "lib64"):
            self.path(name).symlink_to(f"usr/{name}")
        run("cp", "-a", *(f"/etc/{name}" for name in _OF_ETC if Path("/etc", name).exists()), str(self.path("etc")))
        users = [("root", 0, "/root")]
        if self.name == WORKSTATION:
            users.append(("engineer", _ENGINEER, "/home/engineer"))
            self.path("/home/engineer").mkdir(parents=True)
            os.chown(self.path("/home/engineer"), _ENGINEER, _ENGINEER)
        files = {
            "passwd": [f"{name}:x:{number}:{number}::{home}:/bin/bash" for name, number, home in users],
            "group": [f"{name}:x:{number}:" for name, number, _ in users],
            "hostname": [self.name],
            "hosts": ["127.0.0.1 localhost", *(f"{at} {name}.example.org {name}" for name, at in ADDRESSES.items())],
            "nsswitch.conf": ["passwd: files", "group: files", "hosts: files"],
            "profile": ['for file in /etc/profile.d/*.sh; do if [ -r "$file" ]; then . "$file"; fi; done'],
        }
        for name, lines in files.items():
            self.path(f"/etc/{name}").write_text("\n".join(lines) + "\n")
        for name in ("systemctl", "journalctl", "ssh", "scp", "python3"):
            program = self.path(f".local/sbin/{name}")
            program.write_text(f'#!/bin/sh\nexec {PYTHON} -S /media/test/programs.py {name} "$@"\n')
            program.chmod(0o755)


@contextmanager
def machine_room():
    """A folder for machines. It is not among pytest's, where a socket's path may get too long."""
    room = Path(tempfile.mkdtemp(prefix="kibubu-hosts-"))
    (room / "environments").mkdir()
    os.mkfifo(room / "lifeline")
    held = os.open(room / "lifeline", os.O_RDWR)
    with (room / "lifeline").open() as lifeline:
        sweeper = subprocess.Popen(["sh", "-c", _SWEEP, room], stdin=lifeline, start_new_session=True)
    try:
        yield room
    finally:
        os.close(held)
        sweeper.wait()
