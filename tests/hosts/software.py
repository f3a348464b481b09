"""Builds the engineer's wheels, and really installs each of them once, so that the hosts' pip can copy the result."""

import shutil
import subprocess
import sys
from pathlib import Path

from cluster.packages import TEST_CACHE
from tests.hosts.inside.installer import environment_name
from tests.install import environments as built

RELEASE = "575af78"
RELEASE_GUIDE = "release-install.md"  # The release's own installation guide, beside its wheel.
_EXTRAS = ("", "[node,edge,fraud]")  # What the guides install on the workstation and on the hosts.
# pip compiles all modules, and no service may write bytecode. This compiles Kibubu and the libraries that it imports.
_COMPILE = r"""
import contextlib, importlib.util, pathlib, py_compile, re, sys
own = [pathlib.Path(one) for one in sys.argv[1:]]
sources = [path for folder in own for path in folder.rglob("*.py")]
for path in sources:
    if not pathlib.Path(importlib.util.cache_from_source(path)).exists():
        py_compile.compile(path, doraise=True)
text = "".join(path.read_text() for path in sources)
for line, package in sorted(set(re.findall(r"^ *((?:from|import) (\w+)[\w., ]*)", text, re.MULTILINE))):
    if package not in [folder.name for folder in own]:
        with contextlib.suppress(ImportError, SyntaxError):
            exec(f"import {line.split()[1]}", {})
            exec(line, {})
"""


def has_release() -> bool:
    command = ["git", "-C", built.ROOT, "cat-file", "-e", f"{RELEASE}^{{commit}}"]
    return bool(shutil.which("git")) and subprocess.run(command, capture_output=True).returncode == 0


def prepare_release(shelf: Path) -> None:
    """Put the release on the shelf. It never changes, so the tests' cache keeps its installation."""
    files = (Path(__file__), Path(built.__file__))
    folder = built.kept("host-release", (sys.version, *map(Path.read_bytes, files)), _build_release)
    built.link_or_copy(*folder.iterdir(), into=shelf)


def _build_release(shelf: Path) -> None:
    source = shelf / "source"
    source.mkdir()
    built.run("git", "-C", built.ROOT, "archive", "--output", source / "release.tar", RELEASE)
    built.run("tar", "-xf", "release.tar", cwd=source)
    wheel = built.build_wheel(source / "packaging" / "host", shelf / "release")
    shutil.copy(source / "docs" / "hosts" / "install.md", shelf / RELEASE_GUIDE)
    _install(shelf, wheel, TEST_CACHE / f"kernels-of-{RELEASE}", source / "requirements.lock")
    shutil.rmtree(source)


def prepare_this_version(shelf: Path) -> None:
    (shelf / "checkout").mkdir()
    _install(shelf, Path(shutil.copy(built.wheel("kibubu-host"), shelf / "checkout")), built.kernels(), built.LOCK)


def own_packages(site: Path) -> list[Path]:
    patterns = ("kibubu*", "*_edge", "node", "fraud", "cluster", "console", "connectors")
    return [path for pattern in patterns for path in site.glob(pattern)]


def _install(shelf: Path, wheel: Path, kernels: Path, lock: Path) -> None:
    for extras in _EXTRAS:
        folder = built.make_environment(shelf / environment_name(wheel, extras), f"{wheel}{extras}", lock=lock)
        site, python = built.site_packages(folder), folder / "bin" / "python"
        built.run(python, "-c", _COMPILE, *own_packages(site))
        for place, script in built.WARM_UP.items() if extras else ():
            built.run(python, "-c", script, env={"KIBUBU_CACHE": str(kernels)})
            shutil.copytree(kernels, site / place / "__pycache__", dirs_exist_ok=True)
        built.keep_bytecode(folder)
