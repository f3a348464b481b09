"""Stands in for systemd: it reads the real unit files, and runs their commands as their users, with their folders and
an otherwise read-only file system. It knows no cgroups and filters no system calls, and a timer never comes due."""

import argparse
import fnmatch
import shlex
import shutil
import signal
import subprocess
import threading
from collections import defaultdict
from pathlib import Path

UNITS, JOURNAL = Path("/etc/systemd/system"), Path("/var/log/journal")
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"
FOLDERS = {"StateDirectory": "/var/lib", "CacheDirectory": "/var/cache", "RuntimeDirectory": "/run"}
STOP_S_MAX = 90


class UnitError(Exception):
    pass


class Unit:
    def __init__(self, name):
        self.name, self.state, self.process, self.watcher = name, "inactive", None, None
        self.stopping = threading.Event()
        self.load()

    def load(self):
        self.settings = defaultdict(list)
        for path in [UNITS / self.name, *sorted(UNITS.glob(f"{self.name}.d/*.conf"))]:
            for line in path.read_text().replace("\\\n", " ").splitlines():
                key, is_setting, value = line.partition("=")
                if is_setting and not key.startswith("#"):
                    self.settings[key] = [*self.settings[key], value] if value else []

    def value(self, key, default=""):
        return (self.settings[key] or [default])[-1]

    def words(self, key):
        return shlex.split(" ".join(self.settings[key]))

    def start(self):
        if self.state in ("active", "activating") or not all(
            Path(p).exists() for p in self.words("ConditionPathExists")
        ):
            return
        self.stopping.clear()
        if not self.name.endswith(".service"):
            self.state = "active"
            return
        self.state = "failed"
        self.run_all("ExecStartPre")
        if self.value("Type") == "oneshot":
            self.run_all("ExecStart")
            self.state = "inactive"
            return
        self.process, self.state = self._spawn(self.value("ExecStart")), "active"
        self.watcher = threading.Thread(target=self._watch, daemon=True)
        self.watcher.start()

    def _watch(self):
        while True:
            code = self.process.wait()
            if self.stopping.is_set():
                return
            with (JOURNAL / self.name).open("a") as journal:
                print(f"{self.name}: Main process exited, status={code}", file=journal)
            is_clean = code in (0, -signal.SIGHUP, -signal.SIGINT, -signal.SIGTERM, -signal.SIGPIPE)
            restarts = self.value("Restart") == "always" or (self.value("Restart") == "on-failure" and not is_clean)
            if not restarts or str(code) in self.words("RestartPreventExitStatus"):
                self.state = "inactive" if is_clean else "failed"
                return
            self.state = "activating"
            if self.stopping.wait(float(self.value("RestartSec", "0.1").rstrip("s"))):
                return
            self.process, self.state = self._spawn(self.value("ExecStart")), "active"

    def signal_stop(self):
        self.stopping.set()
        if self.process:
            self.process.terminate()

    def await_stop(self):
        if self.watcher:
            self.watcher.join(STOP_S_MAX)
            if self.watcher.is_alive():
                raise UnitError(f"{self.name} does not stop")
        self.state = "inactive"

    def run_all(self, key):
        for line in self.settings[key]:
            command = line.lstrip("-").replace("$MAINPID", str(self.process and self.process.pid))
            if self._spawn(command).wait() and not line.startswith("-"):
                raise UnitError(f"Job for {self.name} failed:\n{(JOURNAL / self.name).read_text()[-2_000:]}")

    def _spawn(self, line):
        user = self.value("User", "root")
        group = self.value("Group", user)
        as_user = ["setpriv", f"--reuid={user}", f"--regid={group}", "--init-groups", "--no-new-privs"]
        script = "\n".join([*self._mounts(self._make_folders(user, group)), 'cd "$0"', 'exec "$@"'])
        confined = ["unshare", "--mount", "sh", "-ec", script, self.value("WorkingDirectory", "/")]
        with (JOURNAL / self.name).open("a") as journal:
            return subprocess.Popen(
                [*confined, *as_user, *shlex.split(line)], env=self._variables(), start_new_session=True,
                stdin=subprocess.DEVNULL, stdout=journal, stderr=journal, umask=int(self.value("UMask", "022"), 8),
            )  # fmt: skip

    def _make_folders(self, user, group):
        folders = {Path(base, name): key for key, base in FOLDERS.items() for name in self.words(key)}
        for folder, key in folders.items():
            folder.mkdir(parents=True, exist_ok=True)
            folder.chmod(int(self.value(f"{key}Mode", "755"), 8))
            shutil.chown(folder, user, group)
        return list(folders)

    def _mounts(self, folders):
        named = [one.lstrip("-") for one in self.words("ReadWritePaths") if one[0] != "-" or Path(one[1:]).exists()]
        yield from (f"mount --bind {path} {path}" for path in (*folders, *named))
        if self.value("PrivateTmp") in ("yes", "true"):
            yield "mount -t tmpfs tmpfs /tmp"
        if self.value("ProcSubset") == "pid":
            yield "mount -t proc -o subset=pid,hidepid=invisible proc /proc"
        if self.value("ProtectSystem") == "strict":
            yield "mount -o remount,bind,ro /"

    def _variables(self):
        pairs = [f"PATH={PATH}", "LANG=C.UTF-8", *self.words("Environment")]
        for name in self.settings["EnvironmentFile"]:
            if name[0] != "-" or Path(name[1:]).exists():
                pairs += shlex.split(Path(name.lstrip("-")).read_text(), comments=True)
        return dict(pair.split("=", 1) for pair in pairs)


class Manager:
    def __init__(self):
        self._units = {}

    def systemctl(self, words, say):
        parser = argparse.ArgumentParser()
        for flag in ("--now", "--quiet", "--no-pager"):
            parser.add_argument(flag, action="store_true")
        parser.add_argument("-s", "--signal", default="TERM")
        options, (verb, *names) = parser.parse_known_args(words)
        units = [unit for name in names for unit in self._named(name)]
        match verb:
            case "daemon-reload":
                for unit in self._named("*"):
                    unit.load()
            case "enable" | "disable":
                self._enable(units, is_enabled=verb == "enable", now=options.now)
            case "start":
                self._start(units)
            case "stop":
                self._stop(units)
            case "restart":
                self._start([*self._stop(units), *units])
            case "try-restart":
                self._start(self._stop(units))
            case "reload":
                for unit in units:
                    if unit.state != "active" or not unit.settings["ExecReload"]:
                        raise UnitError(f"{unit.name} cannot be reloaded")
                    unit.run_all("ExecReload")
            case "kill":
                for unit in units:
                    unit.process.send_signal(signal.Signals["SIG" + options.signal.removeprefix("SIG")])
            case "is-active" | "status":
                for unit in units:
                    say(unit.state if verb == "is-active" else f"{unit.name}: {unit.state}")
                return 0 if (any if verb == "is-active" else all)(unit.state == "active" for unit in units) else 3
            case _:
                raise UnitError(f"the test's systemctl does not know {verb}")
        return 0

    def _named(self, name):
        if "*" in name:
            found = [self._units[one] for one in fnmatch.filter(self._units, name) if (UNITS / one).exists()]
            return [unit for unit in found if name == "*" or unit.state != "inactive"]
        name = name if "." in name else f"{name}.service"
        if name not in self._units:
            self._units[name] = Unit(name)
        return [self._units[name]]

    def _enable(self, units, *, is_enabled, now):
        for unit in units:
            for target in unit.words("WantedBy"):
                link = UNITS / f"{target}.wants" / unit.name
                link.parent.mkdir(exist_ok=True)
                link.unlink(missing_ok=True)
                if is_enabled:
                    link.symlink_to(UNITS / unit.name)
        if now:
            (self._start if is_enabled else self._stop)(units)

    def _start(self, units):
        for unit in units:
            wanted = [*unit.words("Wants"), *(path.name for path in UNITS.glob(f"{unit.name}.wants/*"))]
            self._start([one for name in wanted if (UNITS / name).exists() for one in self._named(name)])
            unit.start()

    def _stop(self, units):
        """Returns those that ran, the units that are part of them included."""
        names = {unit.name for unit in units}
        ending = [one for one in self._units.values() if names & {one.name, *one.words("PartOf")}]
        running = [unit for unit in ending if unit.state in ("active", "activating")]
        for unit in running:
            unit.signal_stop()
        for unit in running:
            unit.await_stop()
        return running
