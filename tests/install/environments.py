"""Builds the distributions once, and makes environments in seconds: uv links the libraries from its cache, and bytecode
and kernels are those that this checkout has compiled. The files are hard links, so never change their mode or owner."""

import atexit
import fcntl
import functools
import os
import runpy
import shutil
import struct
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

from uv import find_uv_bin

ROOT = Path(__file__).resolve().parents[2]
PACKAGING = ROOT / "deploy" / "packaging"
PROJECTS = {"kibubu": ROOT, "kibubu-host": PACKAGING / "host", "kibubu-client": PACKAGING / "client"}
# Taken before any test moves HOME, for there are pip's settings and uv's cache.
OUTSIDE = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "KIBUBU_", "VIRTUAL_"))}
WARM_UP = {  # by the folder in which an installation looks for the kernels
    "node/ledger": "import gc; gc.set_threshold(50_000); from node.warm_up import warm_up; warm_up()",
    "fraud": (
        "import pathlib, fraud.serve as serve; "
        'serve.warm_up(serve.load_model(pathlib.Path(serve.__file__).with_name("model")))'
    ),
}


def run(*command, env=OUTSIDE, cwd=None, status=0) -> str:
    """What it printed, errors included."""
    done = subprocess.run(
        command, env=env, cwd=cwd or scratch(), text=True,
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    )  # fmt: skip
    assert done.returncode == status, f"{command} ended with {done.returncode}:\n{done.stdout}"
    return done.stdout


@functools.cache
def scratch() -> Path:
    folder = tempfile.mkdtemp(prefix="kibubu-built-")
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return Path(folder)


def once(name: str, make) -> Path:
    """A folder that `make` has filled: once for all lanes of tests/run, in the one that asks first."""
    folder = Path(os.environ.get("TESTS_BUILT") or scratch()) / name
    with folder.with_name(f"{name}.lock").open("a+b") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not lock.seek(0, os.SEEK_END):
            shutil.rmtree(folder, ignore_errors=True)  # what a failed try has left
            folder.mkdir()
            make(folder)
            lock.write(b"made")
    return folder


@functools.cache
def uv_variables() -> dict[str, str]:
    return OUTSIDE | runpy.run_path(str(PACKAGING / "uv_as_pip.py"))["variables"]()


def uv(*arguments) -> str:
    return run(find_uv_bin(), *arguments, env=uv_variables())


def build_wheel(source: Path, into: Path) -> Path:
    uv("build", "--python", sys.executable, "--wheel", "--out-dir", into, source)
    return max(into.glob("*.whl"), key=lambda path: path.stat().st_mtime_ns)


def sdist(name: str) -> Path:
    build = ("build", "--python", sys.executable, "--sdist", PROJECTS[name], "--out-dir")
    return next(once(f"sdist-{name}", functools.partial(uv, *build)).glob("*.tar.gz"))


def wheel(name: str) -> Path:
    return next(once(f"wheel-{name}", functools.partial(build_wheel, PROJECTS[name])).glob("*.whl"))


@functools.cache
def _locked_versions() -> Path:
    """As constraints: they add nothing to what a package asks for, and tomorrow's releases change no test."""
    lines = (ROOT / "requirements.lock").read_text(encoding="utf-8").splitlines()
    path = scratch() / "constraints.txt"
    path.write_text("\n".join(line.rstrip(" \\") for line in lines if line[:1].isalpha()), encoding="utf-8")
    return path


def make_environment(folder: Path, requirement, *, python=sys.executable, dependencies_only=False) -> Path:
    """`requirement` is a wheel's path, perhaps with [extras]. With `dependencies_only` the package is left to pip."""
    uv("venv", "--relocatable", "--python", python, folder)
    uv("pip", "install", "--python", folder, "--constraints", _locked_versions(), "pip", requirement)
    if dependencies_only:
        uv("pip", "uninstall", "--python", folder, Path(requirement).name.split("-")[0])
    bring_bytecode(folder)
    return folder


def site_packages(folder: Path) -> Path:
    return next(folder.glob("lib/python3.*/site-packages"))


def bring_bytecode(folder: Path) -> None:
    """Of every source that is the same as here. Python checks the time of the source, so that is filled in anew."""
    site = site_packages(folder)
    if site.parent.name != f"python{sysconfig.get_python_version()}":
        return
    origins = (Path(sysconfig.get_path("purelib")), ROOT, ROOT / "proto" / "gen")
    suffix = f".{sys.implementation.cache_tag}.pyc"
    for origin, package in [(origin, package.name) for origin in origins for package in site.iterdir()]:
        for compiled in (origin / package).rglob(f"*{suffix}"):
            source = compiled.parent.with_name(compiled.name.replace(suffix, ".py"))
            twin, target = site / source.relative_to(origin), site / compiled.relative_to(origin)
            if target.exists() or not (source.exists() and twin.exists()):
                continue
            code = compiled.read_bytes()
            if code[8:16] == _stamp(source) and source.read_bytes() == twin.read_bytes():
                target.parent.mkdir(exist_ok=True)
                target.write_bytes(code[:8] + _stamp(twin) + code[16:])


def _stamp(source: Path) -> bytes:
    found = source.stat()
    return struct.pack("<II", int(found.st_mtime), found.st_size)


@functools.cache
def kernels() -> Path:
    """A folder for KIBUBU_CACHE that has the kernels which this checkout has compiled so far."""
    from fraud import compiled as of_fraud
    from kibubu_shared.process.kernel_cache import KernelCache
    from node.ledger import compiled as of_ledger

    for sources in (of_ledger.SOURCES, of_fraud.SOURCES):
        folder = KernelCache(sources).folder
        unfinished = shutil.ignore_patterns("tmp*")  # another lane may be compiling
        shutil.copytree(folder, scratch() / "kernels" / folder.name, ignore=unfinished)
    return scratch() / "kernels"
