"""Runs `kibubu bulk` in its own process, so that reading a large file does not delay the concurrent load.

The process stays alive between commands: Python's start-up is not part of a batch, and the CPU time of an exited
process would not be counted.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
import json
import os
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator, Sequence

from kibubu_shared.admin.layout import HOME_VARIABLE, PORT_BASE_VARIABLE, PROJECT_ROOT, Layout

Clerk = Callable[[Sequence[str]], Awaitable[None]]


@contextlib.contextmanager
def clerk_of(layout: Layout) -> Iterator[Clerk]:
    """Yield a function that runs `kibubu bulk`. It raises RuntimeError with the error output of a failure."""
    environment = {**os.environ, HOME_VARIABLE: str(layout.home), PORT_BASE_VARIABLE: str(layout.port_base)}
    command, pipe = [sys.executable, "-m", "cluster.bench.salaries.clerk"], subprocess.PIPE
    with subprocess.Popen(command, bufsize=0, cwd=PROJECT_ROOT, env=environment, stdin=pipe, stdout=pipe) as process:

        async def bulk(arguments: Sequence[str]) -> None:
            assert process.stdin is not None
            assert process.stdout is not None
            process.stdin.write(json.dumps(arguments).encode() + b"\n")
            answer = await asyncio.to_thread(process.stdout.readline)
            if problem := json.loads(answer) if answer else "its process has ended":
                raise RuntimeError(f"kibubu bulk {arguments[0]}: {problem}")

        try:
            yield bulk
        finally:
            process.kill()


def main() -> None:
    from cluster.cli import main as kibubu

    for line in sys.stdin:
        said = io.StringIO()
        try:
            with contextlib.redirect_stdout(io.StringIO()), contextlib.redirect_stderr(said):
                kibubu.main(["bulk", *json.loads(line)], "kibubu")
        except SystemExit as end:
            print(json.dumps(f"exit code {end.code}: {said.getvalue().strip()}" if end.code else ""), flush=True)


if __name__ == "__main__":
    main()
