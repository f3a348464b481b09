"""Compiles the kernels before the tests, so that no test spends its time limit on that: `python -m tests.kernels`.

A copy is kept in the tests' cache, so another clone or worktree with the same kernel sources compiles nothing.
"""

import gc
import shutil
from pathlib import Path

from cluster.packages import TEST_CACHE

KEPT = TEST_CACHE / "kernels"


def _copy_missing(source: Path, target: Path) -> None:
    """A file that is cut short is harmless, because its checksum is wrong and the kernel is compiled again."""
    target.mkdir(mode=0o755, parents=True, exist_ok=True)
    for path in source.glob("*.*"):
        if not (target / path.name).exists():
            shutil.copy(path, target)


def main() -> None:
    gc.set_threshold(50_000)  # Frequent collections would add a seventh.
    from fraud import compiled as of_fraud
    from fraud import serve
    from fraud.model import SHIPPED, load_model
    from kibubu_process.kernel_cache import KernelCache
    from node.ledger import compiled as of_ledger
    from node.warm_up import warm_up

    folders = [KernelCache(one.SOURCES).folder for one in (of_ledger, of_fraud)]
    for folder in folders:
        _copy_missing(KEPT / folder.name, folder)
    warm_up()
    serve.warm_up(load_model(SHIPPED))
    for folder in folders:
        _copy_missing(folder, KEPT / folder.name)


if __name__ == "__main__":
    main()
