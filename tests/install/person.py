"""Somebody who has an environment, an empty home folder, and nothing of the checkout."""

import os
import shutil
import subprocess
import sys
import tomllib
from functools import cache
from pathlib import Path

from kibubu_shared.admin.layout import free_port_base
from tests.install.environments import ROOT, kernels, run

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
VERSIONS = [line.split()[-1] for line in PROJECT["classifiers"] if "Python :: 3." in line]


class Person:
    def __init__(self, environment: Path, home: Path, **variables):
        home.mkdir(exist_ok=True)
        self.home = home
        self.variables = {
            "PATH": f"{environment}/bin:{os.environ['PATH']}", "HOME": str(home), "KIBUBU_PIN": "2468",
            "KIBUBU_PORT_BASE": str(free_port_base()), "KIBUBU_CACHE": str(kernels()),
        } | {name: str(value) for name, value in variables.items()}  # fmt: skip

    def types(self, line: str, status=0) -> str:
        return run("sh", "-c", line, env=self.variables, cwd=self.home, status=status)


@cache
def other_pythons() -> list[str]:
    """One of each supported version that the machine has, on the PATH or in pyenv, but for the running one."""
    pyenv = Path(os.environ.get("PYENV_ROOT") or Path.home() / ".pyenv")
    found = []
    for version in VERSIONS:
        if not sys.version.startswith(f"{version}."):
            programs = [*map(str, pyenv.glob(f"versions/*/bin/python{version}")), shutil.which(f"python{version}")]
            found += [program for program in programs if program and _runs(program)][:1]
    return found


def _runs(program: str) -> bool:
    return subprocess.run([program, "-c", "import ssl, sqlite3, ctypes"], capture_output=True).returncode == 0
