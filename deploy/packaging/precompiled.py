"""Packs and unpacks the compiled kernels that spare a new clone its first compilation.

.venv/bin/python deploy/packaging/precompiled.py pack | unpack | compile FOLDER

Packing is reproducible, so anybody can check an archive against the sources. The kernels' cache ignores files that
were compiled from other sources or for another processor.
"""

from __future__ import annotations

import io
import os
import platform
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
ARCHIVE = ROOT / "deploy" / "packaging" / "kernels" / f"{sys.implementation.cache_tag}-{platform.machine()}.tar.xz"
_PACKAGES = ("cluster", "fraud", "kibubu_client", "kibubu_shared", "node")
_KERNEL = re.compile(r"(node/ledger|fraud)/__pycache__/kernels-[0-9a-f]{16}-0/\w[\w.]*-[0-9a-f]{16}", re.ASCII)


def compile_kernels() -> dict[str, bytes]:
    """Compile a copy of the sources without any cache, and return the files by their path in a checkout."""
    with tempfile.TemporaryDirectory() as scratch:
        for name in _PACKAGES:
            shutil.copytree(ROOT / name, Path(scratch, name), ignore=shutil.ignore_patterns("__pycache__"))
        environment = {"PYTHONHASHSEED": "0", "HOME": scratch, "TMPDIR": scratch}
        # The second run loads only the kernels that Python calls. They contain the others.
        for folder in (Path(scratch, "all"), Path(scratch, "called")):
            subprocess.run([sys.executable, "-m", "cluster.kernels", folder], cwd=scratch, env=environment, check=True)
        return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("kernels-*/*")}


def pack(files: dict[str, bytes], archive: Path = ARCHIVE) -> None:
    with tarfile.open(archive, "w:xz") as packed:
        for name, content in sorted(files.items()):
            member = tarfile.TarInfo(name)
            member.size = len(content)
            packed.addfile(member, io.BytesIO(content))


def read(archive: Path = ARCHIVE) -> dict[str, bytes]:
    """Return an archive's files by their path. Raises ValueError if it contains anything but kernels."""
    files = {}
    with tarfile.open(archive) as packed:
        for member in packed:
            if not (member.isfile() and _KERNEL.fullmatch(member.name) and (file := packed.extractfile(member))):
                raise ValueError(f"{archive}: {member.name} is not a kernel")
            files[member.name] = file.read()
    return files


def write(files: dict[str, bytes], root: Path) -> None:
    """Store the files that `root` lacks."""
    for name, content in files.items():
        if not (path := root / name).exists():
            path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
            path.touch(0o644)  # The cache ignores files that other users may write.
            path.write_bytes(content)


def of_this_user(name: str) -> str:
    return name.replace("-0/", f"-{os.geteuid()}/")


def unpack(archive: Path = ARCHIVE, root: Path = ROOT) -> None:
    write({of_this_user(name): content for name, content in read(archive).items()}, root)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["pack"]:
            pack(compile_kernels())
        case ["compile", target]:
            write(compile_kernels(), Path(target))
        case ["unpack"]:
            if ARCHIVE.exists() and os.environ.get("KIBUBU_PRECOMPILED") != "0":
                unpack()
        case _:
            sys.exit(__doc__)
