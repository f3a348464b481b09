"""Starts the services of test clusters by forking, because their imports are most of what a cluster costs.

A server imports one service, and each of its children runs that service's `main` with its own arguments, environment,
session and log. A service with a wrapper, a preloaded library or another Python is started in the usual way. So is
every service of `kibubu` run as a process, and of the installation and host tests.

The short programs that a `kibubu` command runs are forked too, if the test calls that command in its own process.
"""

import gc
import importlib
import json
import os
import runpy
import signal
import subprocess
import sys
import tempfile
import threading
import time
import warnings
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace

IMPORTS = {
    "node": "node.wiring", "fraud.serve": "fraud.serve",
    **{one: f"{one}.__main__" for one in ("ussd_edge", "ussd_edge.sms", "console", "api_edge", "connectors")},
    "connectors.simulator": "connectors.simulator.__main__",
}  # fmt: skip
PROGRAMS = ("node.check_documents", "node.backup", "console.maintenance")
RESTART_S = 1.0  # An added delay. It exceeds the election time-out, so that a restarted leader has been missed.
_READ_AT_START = ("PYTHON", "LD_", "GRPC_", "KIBUBU_CACHE", "TZ")
_CAPTURED = {"capture_output": True, "text": True, "check": False}
_run = subprocess.run


def _read_at_start(environment):
    return {name: value for name, value in environment.items() if name.startswith(_READ_AT_START)}


class Forks:
    """Replaces the `subprocess` module of `kibubu_shared.admin.nodes.processes`, and `subprocess.run`."""

    DEVNULL, STDOUT = subprocess.DEVNULL, subprocess.STDOUT

    def __init__(self, current_environment, stack):
        self._current_environment, self._environment = current_environment, current_environment()
        self._stack, self._servers, self._lock = stack, {}, threading.Lock()

    def Popen(self, command, *, cwd, env, stdout, **options):  # noqa: N802
        is_service = command[:2] == [sys.executable, "-m"] and command[2] in IMPORTS
        if not is_service or _read_at_start(env or {}) != _read_at_start(self._environment):
            return subprocess.Popen(command, cwd=cwd, env=env, stdout=stdout, **options)
        with self._lock:
            # Each node has its own server, so the nodes' hash seeds differ. A restart keeps the node's seed.
            server = self._server(command[2], Path(command[-1]).name if command[2] == "node" else "")
            request = [command[3:], cwd, env, [os.devnull, stdout.name, stdout.name]]
            return SimpleNamespace(pid=_ask(server, request))

    def run(self, args, **options):
        is_program = isinstance(args, list) and args[:2] == [sys.executable, "-m"] and args[2] in PROGRAMS
        others = {name: value for name, value in options.items() if name not in ("cwd", "env", "input")}
        if not is_program or others != _CAPTURED or threading.current_thread() is not threading.main_thread():
            return _run(args, **options)
        environment = options.get("env") or self._current_environment()
        if _read_at_start(environment) != _read_at_start(self._environment):
            return _run(args, **options)
        with tempfile.TemporaryDirectory() as folder:
            streams = [Path(folder, name) for name in ("in", "out", "errors")]
            for path, text in zip(streams, (options.get("input", ""), "", ""), strict=True):
                path.write_text(text, encoding="utf-8")
            request = [args[3:], options.get("cwd", Path.cwd()), environment, streams]
            status = _ask(self._server(args[2], ""), request)
            return subprocess.CompletedProcess(args, status, *(path.read_text("utf-8") for path in streams[1:]))

    def _server(self, module, name):
        server = self._servers.get((module, name))
        if server is None or server.poll() is not None:
            server = subprocess.Popen(
                [sys.executable, "-m", __name__, module], env=self._environment, cwd=Path(__file__).parents[1],
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, process_group=0,
            )  # fmt: skip
            self._servers[module, name] = self._stack.enter_context(server)
        return server


def _ask(server, request):
    """Return a service's process ID, or a program's exit status."""
    print(json.dumps(request, default=str), file=server.stdin, flush=True)
    try:
        answer = server.stdout.readline()
        assert answer, f"the fork server of {server.args[-1]} has ended; its error is in the captured stderr"
        return int(answer)
    except BaseException:  # After a test's time-out, the next test must not read this answer.
        os.killpg(server.pid, signal.SIGKILL)
        server.wait()
        raise


@contextmanager
def forking():
    from kibubu_shared.admin.nodes import processes, services

    with ExitStack() as stack:
        processes.subprocess = Forks(services.process_environment, stack)
        subprocess.run = processes.subprocess.run
        stack.callback(setattr, subprocess, "run", _run)
        stack.callback(setattr, processes, "subprocess", subprocess)
        yield


def _load(module):
    """Import the service without the collector, whose passes would also make each child copy the memory."""
    gc.disable()
    importlib.import_module(IMPORTS.get(module, module))
    if module == "node":
        importlib.import_module("node.warm_up").warm_up()
    gc.freeze()
    gc.enable()


def _fork_for_each_request(*, waits):
    """Return a request in its child, and None in the server when the tests have ended."""
    for line in sys.stdin:
        with suppress(ChildProcessError):  # Reap ended children only now, so that the caller finds each new one.
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
        ready, is_ready = os.pipe()
        # Python warns of a fork beside other threads. Here they are only libraries' threads that free memory.
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            pid = os.fork()
        if not pid and not waits:  # A program stays in the server's group, and is killed with it.
            os.setsid()
        os.close(is_ready)
        os.read(ready, 1)  # From here on, a signal to the child's group reaches it.
        os.close(ready)
        if not pid:
            return json.loads(line)
        print(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) if waits else pid, flush=True)
    return None


def _become(module, arguments, folder, environment, streams):
    for stream, path in enumerate(streams):
        descriptor = os.open(path, os.O_WRONLY | os.O_APPEND if stream else os.O_RDONLY)
        os.dup2(descriptor, stream)
        os.close(descriptor)
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    tempfile.tempdir, sys.argv[1:] = None, arguments
    sys.orig_argv = [sys.executable, "-m", module, *arguments]  # A node executes this again to install a snapshot.
    if module == "node" and Path(streams[1]).stat().st_size:
        time.sleep(RESTART_S)
    sys.modules.pop(module if module in ("fraud.serve", *PROGRAMS) else f"{module}.__main__", None)
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    _load(service := sys.argv[1])
    if request := _fork_for_each_request(waits=service in PROGRAMS):
        _become(service, *request)
