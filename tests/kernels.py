"""Compiles the kernels before the tests, so that no test spends its time limit on that: `python -m tests.kernels`.

A copy is kept in the tests' cache, so another clone or worktree with the same kernel sources compiles nothing.
"""

import hashlib
import os
import shutil
import time
from importlib.metadata import version
from pathlib import Path

from cluster.kernels import load_all
from cluster.packages import TEST_CACHE

# The kernels' own digest covers their sources, Numba and Python. These two also affect the compiled code.
_TOOLS = (Path(__file__).parents[1] / "kibubu_shared/process/kernel_cache.py").read_bytes() + version("numpy").encode()
KEPT = TEST_CACHE / "kernels" / hashlib.sha256(_TOOLS).hexdigest()[:8]
BYTECODE = TEST_CACHE / "bytecode"  # of installed packages (tests/install/environments.py)
UNUSED_S_MAX = 7 * 86_400


def _copy_missing(source: Path, target: Path) -> None:
    target.mkdir(mode=0o755, parents=True, exist_ok=True)
    target.touch()
    for path in source.glob("*.*"):  # Only a kernel's name has dots.
        if not (target / path.name).exists():
            Path(shutil.copy(path, target / f"tmp{os.getpid()}")).replace(target / path.name)


def main() -> None:
    from fraud import compiled as of_fraud
    from node.ledger import compiled as of_ledger

    folders = [one.cache.folder for one in (of_ledger, of_fraud)]
    for folder in folders:
        _copy_missing(KEPT / folder.name, folder)
    load_all()
    for folder in folders:
        _copy_missing(folder, KEPT / folder.name)
    for folder in KEPT.parent.glob("*/kernels-*"):
        if time.time() - folder.stat().st_mtime > UNUSED_S_MAX:
            shutil.rmtree(folder, ignore_errors=True)
    for path in BYTECODE.glob("[!t]*"):  # Unfinished files begin with `tmp`.
        if time.time() - path.stat().st_ctime > UNUSED_S_MAX:  # Each new link to a file sets this time.
            path.unlink(missing_ok=True)


if __name__ == "__main__":
    main()
