"""Caches compiled numba kernels on disk between starts, and decides which cached files can be trusted.

Numba's own cache identifies a function by its own source file and ignores the code that is compiled into it. It also
picks another folder when it cannot write. After an upgrade, a node could therefore silently keep running the previous
version's rules. Here, the folder name and each file's checksum are derived from all of the kernels' sources.

The cache is the first writable place among: KIBUBU_CACHE, a checkout's source folder, the user's cache folder, a folder
that the process registered, and the temporary folder. Without one, kernels are compiled at every start. An installed
package's folder is only read. It contains kernels if its builder supplied them (cluster/kernels.py).
"""

from __future__ import annotations

import contextlib
import fcntl
import filecmp
import hashlib
import os
import platform
import re
import shutil
import stat
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any

import llvmlite.binding
import numba
from numba.core import serialize
from numba.core.compiler import CompileResult
from numba.core.runtime import rtsys

VARIABLE = "KIBUBU_CACHE"
UNUSED_S_MAX = 30 * 86_400.0
_FOLDER_NAME = re.compile(r"kernels-[0-9a-f]{16}(-\d+)?", re.ASCII)
_INSTALLATIONS = frozenset({"site-packages", "dist-packages"})
_SEAL_BYTES = 32
_OTHERS_MAY_WRITE = stat.S_IWGRP | stat.S_IWOTH
_last_resorts: list[Path] = []
# Numba compiles for the exact processor model by default. Kernels for a common level also run on other machines.
_X86_LEVEL = "x86-64-v3"
_X86_FEATURES = ("avx", "avx2", "bmi", "bmi2", "cx16", "f16c", "fma", "lzcnt", "movbe", "popcnt", "sse4.2", "xsave")


def common_target(machine: str, features: Mapping[str, bool]) -> str | None:
    """Return the processor level to compile for, or None if this processor needs kernels of its own."""
    if machine == "x86_64" and all(features.get(name) for name in _X86_FEATURES):
        return _X86_LEVEL
    return "generic" if machine == "aarch64" else None


if numba.config.CPU_NAME is None and numba.config.CPU_FEATURES is None:
    _is_x86 = platform.machine() == "x86_64"
    if _target := common_target(platform.machine(), llvmlite.binding.get_host_cpu_features() if _is_x86 else {}):
        numba.config.CPU_NAME, numba.config.CPU_FEATURES = _target, ""


def also_keep_in(folder: Path) -> None:
    """Register a writable fallback folder, for use when neither the installation nor the user has a cache folder."""
    _last_resorts.append(folder)


def importers(folder: Path, module: str) -> list[Path]:
    """Return the files under `folder` that import names from `module`."""
    wanted = f"\nfrom {module} import ".encode()
    return [path for path in sorted(folder.rglob("*.py")) if wanted in path.read_bytes()]


class KernelCache:
    """The disk cache for kernels compiled from `sources`. The first source's folder holds an installation's cache."""

    def __init__(self, sources: Sequence[Path]) -> None:
        self._sources = sources
        self.beside_sources = sources[0].parent / "__pycache__"
        self.digest = self._digest_now()
        self._used: dict[str, Path] = {}
        owner = sources[0].stat().st_uid  # the owner of the sources is trusted to have compiled them
        self._believed = sorted({os.geteuid(), 0, owner})

    def njit(self, **options: Any) -> Callable[[Callable[..., Any]], Any]:
        """Return a decorator like `numba.njit` that stores the compiled code in this cache."""

        def compiled(function: Callable[..., Any]) -> Any:
            if function.__closure__:
                raise TypeError(
                    f"{function.__qualname__}: a kernel must not be a closure, because captured values are "
                    "not part of the cache key"
                )
            dispatcher = numba.njit(no_cfunc_wrapper=True, **options)(function)  # no kernel is called by its address
            dispatcher._cache = _KernelFiles(self, function)
            return dispatcher

        return compiled

    @cached_property
    def folder(self) -> Path | None:
        """Return the folder for this process's compiled code and lock file, or None. No other user can write to it."""
        for base in self._bases():
            folder = base / self._name(os.geteuid())
            with contextlib.suppress(OSError):
                folder.mkdir(mode=0o755, parents=True, exist_ok=True)
                tempfile.TemporaryFile(dir=folder).close()
                os.utime(folder)  # marks the folder as in use
                found = folder.lstat()
                if found.st_uid == os.geteuid() and not found.st_mode & _OTHERS_MAY_WRITE:
                    return folder
        return None

    @cached_property
    def _readable(self) -> list[Path]:
        """Return the folders to read: the process's own first, then those of root and the installation's owner."""
        own = [self.folder] if self.folder is not None else []
        bases = dict.fromkeys([*self._bases(), self.beside_sources])
        return own + [base / self._name(owner) for base in bases for owner in self._believed]

    def place(self) -> str:
        """Describe the cache's location for the log, including a warning if KIBUBU_CACHE is not writable."""
        chosen = os.environ.get(VARIABLE)
        if self.folder is None:
            return f"not cached, so every start compiles them; set {VARIABLE} to a folder that this user can write to"
        if chosen and self.folder.parent != Path(chosen):
            return f"kept in {self.folder}; {VARIABLE}={chosen} must be a folder that this user can write to"
        return f"kept in {self.folder}"

    def read(self, name: str, key: bytes) -> bytes:
        """Return a cached file's content, or b"" if it is missing, corrupt or writable by an untrusted user."""
        for folder in self._readable:
            content = self._read_believed(folder / name)
            sealed = content[_SEAL_BYTES:]
            if sealed and content[:_SEAL_BYTES] == self._seal(key, sealed):
                self._used[name] = folder / name
                return sealed
        return b""

    def write(self, name: str, key: bytes, content: bytes) -> None:
        """Store compiled code, unless the sources have changed since this process began to load them."""
        if self.folder is None or self.is_outdated():
            return
        with contextlib.suppress(OSError):  # a full disk only makes the next start slower
            descriptor, new = tempfile.mkstemp(dir=self.folder)
            try:
                with os.fdopen(descriptor, "wb") as file:
                    file.write(self._seal(key, content) + content)
                    os.fchmod(descriptor, 0o644)
                self._used[name] = Path(new).replace(self.folder / name)
            except OSError:
                Path(new).unlink()
                raise

    def supply(self, base: Path) -> None:
        """Copy the kernels that this process has used into an installation's cache, for all users. Raises OSError."""
        folder = base / self._name(0)
        for name, path in self._used.items():
            if not (folder / name).exists() or not filecmp.cmp(path, folder / name, shallow=False):
                for place in (base, folder):
                    place.mkdir(parents=True, exist_ok=True)
                    place.chmod(0o755)
                Path(shutil.copy(path, folder / f"tmp{os.getpid()}")).replace(folder / name)

    def is_outdated(self) -> bool:
        try:
            return self._digest_now() != self.digest
        except FileNotFoundError:  # An upgrade has removed a source.
            return True

    def share(self, parts: Sequence[Callable[[], None]]) -> None:
        """Run every part under its own lock, beginning with the parts that no other process is running.

        Processes that start together thus compile different kernels, and load each other's.
        """
        taken = [one for one in enumerate(parts) if not self._run_locked(*one, fcntl.LOCK_EX | fcntl.LOCK_NB)]
        for number, part in taken:
            self._run_locked(number, part, fcntl.LOCK_EX)

    def _run_locked(self, number: int, part: Callable[[], None], mode: int) -> bool:
        with contextlib.ExitStack() as turn:
            try:
                if self.folder is not None:
                    descriptor = os.open(self.folder / f"lock-{number}", os.O_RDWR | os.O_CREAT, 0o600)
                    turn.callback(os.close, descriptor)
                    fcntl.flock(descriptor, mode)
            except BlockingIOError:
                return False
            except OSError:  # On a full disk, each process compiles for itself.
                pass
            part()
        return True

    def remove_unused(self) -> None:
        """Delete the cache folders of other versions that no process has started with for `UNUSED_S_MAX`.

        A process that is still running has its kernels in memory, so it is not affected.
        """
        if self.folder is None:
            return
        with contextlib.suppress(OSError):
            for path in self.folder.parent.iterdir():
                is_old = time.time() - path.lstat().st_mtime > UNUSED_S_MAX
                if is_old and path != self.folder and _FOLDER_NAME.fullmatch(path.name):
                    shutil.rmtree(path, ignore_errors=True)

    def _bases(self) -> Iterator[Path]:
        if chosen := os.environ.get(VARIABLE):
            yield Path(chosen)
        if _INSTALLATIONS.isdisjoint(self.beside_sources.parts):
            yield self.beside_sources
        with contextlib.suppress(RuntimeError):  # a user without a home
            yield Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "kibubu"
        yield from _last_resorts
        with contextlib.suppress(FileNotFoundError):  # there is no temporary folder either
            yield Path(tempfile.gettempdir()) / f"kibubu-{os.geteuid()}"

    def _name(self, owner: int) -> str:
        return f"kernels-{self.digest}-{owner}"

    def _read_believed(self, path: Path) -> bytes:
        try:
            descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        except OSError:
            return b""
        with os.fdopen(descriptor, "rb") as file:
            found = os.fstat(descriptor)
            is_believed = found.st_uid in self._believed and not found.st_mode & _OTHERS_MAY_WRITE
            return file.read() if stat.S_ISREG(found.st_mode) and is_believed else b""

    def _seal(self, key: bytes, content: bytes) -> bytes:
        return hashlib.sha256(self.digest.encode() + hashlib.sha256(key).digest() + content).digest()

    def _digest_now(self) -> str:
        versions = f"{numba.__version__} {llvmlite.__version__} {sys.implementation.cache_tag}"
        digest = hashlib.sha256(versions.encode())
        for path in self._sources:
            source = path.read_bytes()
            digest.update(f"\0{path.parent.name}/{path.name} {len(source)}\0".encode() + source)
        return digest.hexdigest()[:16]


class _KernelFiles:
    """Numba's cache interface for one function, with one file for each signature."""

    def __init__(self, cache: KernelCache, function: Callable[..., Any]) -> None:
        self._cache = cache
        self._function = f"{function.__module__}.{function.__qualname__}"
        self._line = function.__code__.co_firstlineno

    @property
    def cache_path(self) -> str | None:
        return str(self._cache.folder) if self._cache.folder else None

    def load_overload(self, signature: Any, target: Any) -> Any:
        """Load the cached code for a signature, or return None.

        Only numba's runtime is initialised. Its compiler registries would take a third of a node's start-up time.
        """
        rtsys.initialize(target)
        content = self._cache.read(*self._name_and_key(signature, target.codegen()))
        return CompileResult._rebuild(target, *serialize.loads(content)) if content else None

    def save_overload(self, signature: Any, compiled: Any) -> None:
        if not compiled.library.has_dynamic_globals:  # such code holds addresses that are valid only in this process
            # The annotation contains the sources' paths, which would make the file differ between checkouts.
            content = serialize.dumps(compiled._replace(type_annotation=None)._reduce())
            self._cache.write(*self._name_and_key(signature, compiled.codegen), content)

    def flush(self) -> None:
        """Do nothing, because newly compiled code overwrites the cached file."""

    def _name_and_key(self, signature: Any, codegen: Any) -> tuple[str, bytes]:
        key = repr((self._function, self._line, signature, codegen.magic_tuple())).encode()
        return f"{self._function}-{hashlib.sha256(key).hexdigest()[:16]}", key
