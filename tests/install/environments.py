"""Builds the distributions once, and makes environments in seconds: uv links the libraries from its cache, and bytecode
and kernels are those that were compiled before. The files are hard links, so never change their mode or owner."""

import atexit
import fcntl
import functools
import hashlib
import os
import runpy
import shutil
import struct
import subprocess
import sys
import sysconfig
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from uv import find_uv_bin

from cluster.packages import TEST_CACHE
from tests.kernels import BYTECODE, UNUSED_S_MAX

ROOT = Path(__file__).resolve().parents[2]
LOCK = ROOT / "requirements.lock"
PACKAGING = ROOT / "deploy" / "packaging"
PROJECTS = {"kibubu": ROOT, "kibubu-host": PACKAGING / "host", "kibubu-client": PACKAGING / "client"}
# Taken before any test moves HOME, for there are pip's settings and uv's cache.
OUTSIDE = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "KIBUBU_", "VIRTUAL_"))}
_UNCHECKED = struct.pack("<IQ", 1, 0)  # Python does not check such bytecode against its source (PEP 552).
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
    return _filled(Path(os.environ.get("TESTS_BUILT") or scratch()) / name, make)


def kept(name: str, inputs, make) -> Path:
    """Return a folder that `make` has filled, in this run or in an earlier one with the same `inputs`."""
    parent = TEST_CACHE / name
    parent.mkdir(parents=True, exist_ok=True)
    folder = _filled(parent / hashlib.sha256(repr(inputs).encode()).hexdigest()[:12], make)
    folder.with_suffix(".lock").touch()
    for lock in parent.glob("*.lock"):
        with suppress(FileNotFoundError):  # Another process may remove it first.
            if time.time() - lock.stat().st_mtime > UNUSED_S_MAX:
                lock.unlink()
                shutil.rmtree(lock.with_suffix(""))
    return folder


def _filled(folder: Path, make) -> Path:
    with folder.with_name(f"{folder.name}.lock").open("a+b") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (lock.seek(0, os.SEEK_END) and folder.exists()):
            lock.truncate(0)
            shutil.rmtree(folder, ignore_errors=True)  # what a failed try has left
            folder.mkdir()
            make(folder)
            lock.write(b"made")
    return folder


def link_or_copy(*sources: Path, into: Path) -> None:
    run("cp", "-al" if sources[0].stat().st_dev == into.stat().st_dev else "-a", *sources, into)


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
def _locked_versions(lock: Path) -> Path:
    """As constraints: they add nothing to what a package asks for, and tomorrow's releases change no test."""
    lines = lock.read_text(encoding="utf-8").splitlines()
    path = Path(tempfile.mkdtemp(dir=scratch()), "constraints.txt")
    path.write_text("\n".join(line.rstrip(" \\") for line in lines if line[:1].isalpha()), encoding="utf-8")
    return path


def make_environment(folder: Path, requirement, *, python=sys.executable, dependencies_only=False, lock=LOCK) -> Path:
    """`requirement` is a wheel's path, perhaps with [extras]. With `dependencies_only` the package is left to pip."""
    uv("venv", "--relocatable", "--python", python, folder)
    uv("pip", "install", "--python", folder, "--constraints", _locked_versions(lock), "pip", requirement)
    if dependencies_only:
        uv("pip", "uninstall", "--python", folder, Path(requirement).name.split("-")[0])
    bring_bytecode(folder)
    return folder


def site_packages(folder: Path) -> Path:
    return next(folder.glob("lib/python3.*/site-packages"))


def bring_bytecode(folder: Path) -> None:
    """Give an environment the bytecode that the tests' cache or this checkout has for identical sources.

    Python does not compare this bytecode with its source again, so whoever changes a source must compile it.
    """
    site = site_packages(folder)
    origins = (sysconfig.get_path("purelib"), ROOT, ROOT / "proto" / "gen")
    for source, compiled in _modules(site):
        if _exists(target := f"{site}/{compiled}"):
            continue
        stored = _place_in_cache(site, source, compiled)
        if _exists(stored) or any(_store(origin, source, compiled) == stored for origin in origins):
            Path(target).parent.mkdir(exist_ok=True)
            try:
                os.link(stored, target)
            except OSError:  # The cache is on another file system.
                shutil.copy(stored, target)


def keep_bytecode(folder: Path) -> None:
    """Store what Python has compiled in an environment. A new clone has no bytecode, least of all for other Pythons."""
    site = site_packages(folder)
    for source, compiled in _modules(site):
        _store(site, source, compiled)


def _modules(site: Path):
    """Yield the relative paths of each source and its bytecode. They are thousands, and text is faster than `Path`."""
    suffix = f"cpython-3{site.parent.name.removeprefix('python3.')}.pyc"
    for folder, _, names in os.walk(site):
        inside = f"{folder}/".removeprefix(f"{site}/")
        yield from ((inside + one, f"{inside}__pycache__/{one[:-2]}{suffix}") for one in names if one.endswith(".py"))


def _store(root, source: str, compiled: str) -> str | None:
    """Copy a source's bytecode to the cache and return its place there, unless it is missing or outdated."""
    if not (_exists(f"{root}/{compiled}") and _exists(f"{root}/{source}")):
        return None
    code = Path(root, compiled).read_bytes()
    is_older = Path(root, compiled).stat().st_mtime_ns < Path(root, source).stat().st_mtime_ns
    if is_older or code[8:16] != _stamp(Path(root, source)):  # The stamp has only whole seconds.
        return None
    if not _exists(stored := _place_in_cache(root, source, compiled)):
        BYTECODE.mkdir(parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile(dir=BYTECODE, delete=False) as file:
            file.write(code[:4] + _UNCHECKED + code[16:])
            os.fchmod(file.fileno(), 0o644)
        Path(file.name).replace(stored)
    return stored


def _place_in_cache(root, source: str, compiled: str) -> str:
    return f"{BYTECODE}/{hashlib.sha256(compiled.encode() + Path(root, source).read_bytes()).hexdigest()}"


def _exists(path: str) -> bool:
    return os.access(path, os.F_OK)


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
