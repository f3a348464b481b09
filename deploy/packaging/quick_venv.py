"""Creates a virtual environment with pip, like `python -m venv FOLDER`, but without compiling all of pip twice."""

from __future__ import annotations

import ensurepip
import sys
import sysconfig
import venv
import zipfile
from pathlib import Path


def create(folder: Path) -> None:
    wheels = Path(sysconfig.get_config_var("WHEEL_PKG_DIR") or Path(ensurepip.__file__).parent / "_bundled")
    wheel = next(wheels.glob(f"pip-{ensurepip.version()}-*.whl"), None)
    venv.create(folder, symlinks=True, with_pip=wheel is None)
    if wheel is None:
        return
    with zipfile.ZipFile(wheel) as files:
        files.extractall(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))
    for command in (folder / "bin" / "pip", folder / "bin" / "pip3"):
        command.write_text('#!/bin/sh\nexec "$(dirname "$0")/python" -P -m pip "$@"\n')
        command.chmod(0o755)


if __name__ == "__main__":
    create(Path(sys.argv[1]))
