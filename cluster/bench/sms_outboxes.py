"""Runs real SMS outbox processes for a benchmark, and measures their CPU time."""

from __future__ import annotations

import json
import socket
from contextlib import closing
from pathlib import Path

from cluster.bench.sms_gateway import SMPP, Gateway
from cluster.setup.config_files import tls_table
from kibubu_shared.admin.layout import LOOPBACK, PROJECT_ROOT, SMS, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import listens
from ussd_edge.sms.limits import WINDOW_MAX
from ussd_edge.sms.store import OutboxStore

_FOLDER = "outboxes"


class Outboxes:
    """A set of outbox processes, each with its own folder as if on its own host. `senders` is per shard."""

    def __init__(self, layout: Layout, gateway: Gateway, count: int, senders: int, grammar: str) -> None:
        self._layout, self._gateway, self._senders, self._grammar = layout, gateway, senders, grammar
        self._folders = [layout.data_dir(_FOLDER) / str(number) for number in range(count)]
        self._addresses = [_free_address() for _ in self._folders]
        self._ended_cpu_s = 0.0

    def start(self, number: int, shards: int) -> None:
        folder = self._folders[number]
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "secret").touch(mode=0o600)
        (folder / "secret").write_text("secret", encoding="utf-8")
        (folder / "config.toml").write_text(self._config(number, shards), encoding="utf-8")
        command = [str(self._layout.python), "-m", "ussd_edge.sms", "--config", str(folder / "config.toml")]
        processes.start(SMS, command, pid_file=folder / "pid", log_file=folder / "log", cwd=PROJECT_ROOT)

    def kill(self, number: int) -> None:
        self._ended_cpu_s += _cpu_s(self._folders[number])
        processes.kill(self._folders[number] / "pid")

    def stop(self, number: int) -> None:
        self._ended_cpu_s += _cpu_s(self._folders[number])
        processes.stop(self._folders[number] / "pid")

    def close(self) -> None:
        for number in range(len(self._folders)):
            self.stop(number)

    def are_up(self) -> bool:
        self.check()
        return all(map(listens, self._addresses))

    def check(self) -> None:
        """Raise ProcessError if an outbox has exited unexpectedly."""
        for folder in self._folders:
            if (folder / "pid").exists() and processes.find_process(folder / "pid") is None:
                raise processes.ProcessError(f"an outbox has ended: {processes.log_tail(folder / 'log')}")

    def cpu_s(self) -> float:
        return self._ended_cpu_s + sum(map(_cpu_s, self._folders))

    def _config(self, number: int, shards: int) -> str:
        gateway, address = self._gateway, f"{LOOPBACK}:{self._gateway.port}"
        binds = -(-self._senders // WINDOW_MAX)
        if gateway.kind == SMPP:
            table = (
                f'kind = "smpp"\naddress = "{address}"\nsystem_id = "bench"\npassword_file = "secret"\n'
                f"binds = {binds}\nwindow = {-(-self._senders // binds)}"
            )
        else:
            table = f'kind = "africastalking"\nurl = "http://{address}/"\nusername = "bench"\napi_key_file = "secret"'
        return f"""nodes = {json.dumps(list(self._layout.api_addresses))}
book_file = "outbox.sqlite"
start = "beginning"
standby = true
{f"shards = {shards}" if shards > 1 else ""}
senders = {self._senders}
grammar = "{self._grammar}"
customer_care = "234"

[gateway]
{table}
sender = "KIBUBU"

[listen]
metrics = "{self._addresses[number]}"

{tls_table(self._layout, "outbox", SMS)}"""


def seed_outbox_state(layout: Layout, position: int) -> None:
    """Give the first outbox a state file at this position, so that it gets the cluster's first lease without
    waiting.
    """
    with closing(OutboxStore(layout.data_dir(_FOLDER) / "0" / "outbox.sqlite")) as store:
        if store.cursor is None:
            store.append(position, 0, [])


def _cpu_s(folder: Path) -> float:
    process = processes.find_process(folder / "pid")
    return sum(process.cpu_times()[:2]) if process is not None else 0.0


def _free_address() -> str:
    with socket.socket() as probe:
        probe.bind((LOOPBACK, 0))
        return f"{LOOPBACK}:{probe.getsockname()[1]}"
