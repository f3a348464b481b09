"""How a process begins and ends: real processes, their exit codes, their one line, their /metrics."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import httpx
import pytest
from prometheus_client import CollectorRegistry

from kibubu_shared.process.start import serve_metrics

PROGRAM = """
import asyncio, sys
from dataclasses import dataclass
from kibubu_shared.process.config import Table, reading
from kibubu_shared.process.settings import Listen, host_and_port
from kibubu_shared.process.start import begin, until_stopped

@dataclass
class Config:
    metrics_address: tuple[str, int]

class File(Table):
    listen: Listen

def load(path):
    with reading(path, File) as file:
        return Config(host_and_port(file.listen.metrics))

async def work():
    open(sys.argv[-1] + ".made", "w").close()
    print("working", flush=True)
    await asyncio.sleep(600)

config, _ = begin("sleeper", "sleeper", None, load)
asyncio.run(until_stopped(work()))
print("ended")
"""


def sleeper(tmp_path: Path, text: str) -> subprocess.Popen[str]:
    (tmp_path / "sleeper.toml").write_text(text, encoding="utf-8")
    return subprocess.Popen(
        [sys.executable, "-c", PROGRAM, "--config", str(tmp_path / "sleeper.toml")], stdout=subprocess.PIPE,
        stderr=subprocess.PIPE, text=True, env={**os.environ, "PYTHONPATH": os.getcwd()},  # noqa: PTH109
    )  # fmt: skip


def test_it_tells_its_metrics_and_ends_by_sigterm(tmp_path: Path, unused_tcp_port: int) -> None:
    process = sleeper(tmp_path, f'[listen]\nmetrics = "127.0.0.1:{unused_tcp_port}"\n')
    assert process.stdout is not None
    assert process.stdout.readline() == "working\n"
    assert "process_cpu_seconds_total" in httpx.get(f"http://127.0.0.1:{unused_tcp_port}/metrics", timeout=10).text
    assert (tmp_path / "sleeper.toml.made").stat().st_mode & 0o777 == 0o600
    process.send_signal(signal.SIGTERM)
    out, _ = process.communicate(timeout=60)
    assert (process.returncode, out) == (0, "ended\n")


def test_who_asks_for_metrics_and_is_silent_is_not_waited_for(unused_tcp_port: int) -> None:
    with serve_metrics(("127.0.0.1", unused_tcp_port), CollectorRegistry(), call_s=0.05) as server:
        with socket.create_connection(("127.0.0.1", unused_tcp_port), timeout=60) as silent:
            assert silent.recv(1) == b""
        server.RequestHandlerClass.timeout = None  # The next client is not under test.
        assert httpx.get(f"http://127.0.0.1:{unused_tcp_port}/metrics", timeout=10).status_code == 200
        server.shutdown()


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("[listen]", "kibubu sleeper: {}: listen.metrics: missing, must be host:port\n"),
        (
            '[listen]\nmetrics = "127.0.0.1:x"',
            "kibubu sleeper: {}: listen.metrics: must be host:port, is '127.0.0.1:x'\n",
        ),
        ('[listen]\nmetrics = "192.0.2.1:9"', "kibubu sleeper: [Errno 99] Cannot assign requested address\n"),
    ],
)
def test_a_mistake_is_one_line_and_code_two(tmp_path: Path, text: str, said: str) -> None:
    process = sleeper(tmp_path, text)
    out, error = process.communicate(timeout=60)
    assert (process.returncode, out, error) == (2, "", said.format(tmp_path / "sleeper.toml"))
