"""Generates unary gRPC load from another language, with a small Node.js client.

Its packages are pinned by npm's lock file and installed on first use. Without node and npm, the workload is skipped.
"""

from __future__ import annotations

import asyncio
import fcntl
import hashlib
import json
import os
import shutil
import subprocess
from collections import Counter
from pathlib import Path

from cluster.bench.load import Load, Tally
from cluster.home import cache_folder, is_checkout
from kibubu_client.channels import NODE, server_name
from kibubu_shared.admin.access.certificates import tls_paths
from kibubu_shared.admin.layout import OPERATOR, PROJECT_ROOT, Layout
from kibubu_shared.admin.vocabulary import CODE_BENCH, LEDGER_KES

FOLDER = Path(__file__).resolve().parent
PROTO = PROJECT_ROOT / ("proto" if is_checkout() else "") / "kibubu" / "ledger" / "v1" / "ledger.proto"
ACCOUNTS_MAX = 5_000  # They are passed on the command line.
_ANSWER_BYTES_MAX = 1 << 20
_INSTALL_TIMEOUT_S = 300
_GRACE_S = 30.0


def _client_folder() -> Path:
    """Return the folder to run the client in. npm writes there, so an installed Kibubu uses a copy in the user's
    cache.
    """
    if is_checkout():
        return FOLDER
    files = {name: (FOLDER / name).read_bytes() for name in ("client.js", "package.json", "package-lock.json")}
    folder = cache_folder(os.environ) / f"unary-{hashlib.sha256(b''.join(files.values())).hexdigest()[:16]}"
    folder.mkdir(parents=True, exist_ok=True)
    for name, content in files.items():
        if not (folder / name).exists() or (folder / name).read_bytes() != content:
            (folder / name).write_bytes(content)
    return folder


def ready(folder: Path | None = None) -> str:
    """Install the client's packages if needed. Return the reason to skip the workload, or "" if it can run."""
    missing = [name for name in ("node", "npm") if shutil.which(name) is None]
    if missing:
        return f"{' and '.join(missing)} not found: calls from another language are left out"
    folder = folder or _client_folder()
    with (folder / "package.json").open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)  # `npm ci` would delete what another process is installing.
        return _install(folder)


def _install(folder: Path) -> str:
    stamp, lock = folder / "node_modules" / ".package-lock.json", folder / "package-lock.json"
    if stamp.exists() and stamp.stat().st_mtime >= lock.stat().st_mtime:
        return ""
    command = ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"]
    try:
        done = subprocess.run(
            command, cwd=folder, capture_output=True, text=True, timeout=_INSTALL_TIMEOUT_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"npm could not install the client's packages ({error}): calls from another language are left out"
    if done.returncode:
        reason = (done.stderr.strip().splitlines() or ["no reason given"])[0]
        return f"npm could not install the client's packages ({reason}): calls from another language are left out"
    return ""


class UnaryLoad(Load):
    """One Node.js process that keeps `clients` calls open. It serves all repeats."""

    def __init__(self, process: asyncio.subprocess.Process, address: str) -> None:
        self._process = process
        self._address = address

    @classmethod
    async def start(cls, layout: Layout, address: str, accounts: list[int], clients: int) -> UnaryLoad:
        paths = tls_paths(layout.certificates, "operator", OPERATOR)
        options = {
            "proto": str(PROTO),
            "ca": str(paths.ca),
            "cert": str(paths.cert),
            "key": str(paths.key),
            "serverName": server_name(paths.ca.read_bytes(), NODE),
            "accounts": accounts[:ACCOUNTS_MAX],
            "ledger": LEDGER_KES,
            "code": CODE_BENCH,
            "clients": clients,
        }
        process = await asyncio.create_subprocess_exec(
            "node",
            str(_client_folder() / "client.js"),
            json.dumps(options),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            limit=_ANSWER_BYTES_MAX,
        )
        return cls(process, address)

    async def run(self, seconds: float) -> Tally:
        """Run the load for this long. Raises RuntimeError if the Node.js process has exited."""
        stdin, stdout = self._process.stdin, self._process.stdout
        if stdin is None or stdout is None:
            raise RuntimeError("the Node.js client has no pipes")
        stdin.write(f"{seconds} {self._address}\n".encode())
        line = await asyncio.wait_for(stdout.readline(), seconds + _GRACE_S)
        if not line:
            raise RuntimeError("the Node.js client ended; its reason is above")
        answer = json.loads(line)
        tally = Tally(int(answer["done"]), Counter({str(k): int(v) for k, v in answer["others"].items()}))
        tally.silence_s = float(answer["silenceS"])
        tally.latencies.add_counts((int(bucket), int(count)) for bucket, count in answer["counts"])
        return tally

    async def close(self) -> None:
        if self._process.stdin is not None:
            self._process.stdin.close()
        try:
            await asyncio.wait_for(self._process.wait(), _GRACE_S)
        except TimeoutError:
            self._process.kill()
            await self._process.wait()
