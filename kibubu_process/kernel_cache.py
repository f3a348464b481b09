"""Where compiled kernels are kept between starts, and whose code is believed.

Numba's own cache knows a function by the file that it stands in, not by what is compiled into it, and takes a place of
its own where it cannot write: after an upgrade a node would silently go on with the rules of the version before. Here
the folder's name and each file's seal follow from all sources that kernels are made of, wherever the folder lies:
in KIBUBU_CACHE, else beside a checkout's sources, else where the user's caches are, else where the process said, else
in the folder for temporary files. Where none can be written to, kernels are compiled at each start. An installation is
only read: it has kernels if whoever made it has pointed KIBUBU_CACHE there.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
import re
import shutil
import stat
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any

import llvmlite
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


def also_keep_in(folder: Path) -> None:
    """A folder that this process can write to, for an installation and a user that have none."""
    _last_resorts.append(folder)


def importers(folder: Path, module: str) -> list[Path]:
    """The files under `folder` that import names from `module`."""
    wanted = f"\nfrom {module} import ".encode()
    return [path for path in sorted(folder.rglob("*.py")) if wanted in path.read_bytes()]


class KernelCache:
    """Of kernels that are made of `sources`; the first one's folder is the installation's place."""

    def __init__(self, sources: Sequence[Path]) -> None:
        self._sources = sources
        self._beside_sources = sources[0].parent / "__pycache__"
        self.digest = self._digest_now()
        owner = sources[0].stat().st_uid  # who could change the sources may also have compiled them
        self._believed = sorted({os.geteuid(), 0, owner})

    def njit(self, **options: Any) -> Callable[[Callable[..., Any]], Any]:
        """As numba.njit, but kept here."""

        def compiled(function: Callable[..., Any]) -> Any:
            if function.__closure__:
                raise TypeError(f"{function.__qualname__}: what is in a closure is not in the sources")
            dispatcher = numba.njit(no_cfunc_wrapper=True, **options)(function)  # no kernel is called by its address
            dispatcher._cache = _KernelFiles(self, function)
            return dispatcher

        return compiled

    @cached_property
    def folder(self) -> Path | None:
        """Where this process keeps what it compiles, and takes its turn; nobody else can write there."""
        for base in self._bases():
            folder = base / self._name(os.geteuid())
            with contextlib.suppress(OSError):
                folder.mkdir(mode=0o755, parents=True, exist_ok=True)
                tempfile.TemporaryFile(dir=folder).close()
                os.utime(folder)  # in use
                found = folder.lstat()
                if found.st_uid == os.geteuid() and not found.st_mode & _OTHERS_MAY_WRITE:
                    return folder
        return None

    @cached_property
    def _readable(self) -> list[Path]:
        """Its own first; what root or the installation's owner compiled is as good."""
        own = [self.folder] if self.folder is not None else []
        bases = dict.fromkeys([*self._bases(), self._beside_sources])
        return own + [base / self._name(owner) for base in bases for owner in self._believed]

    def place(self) -> str:
        """For the log: an operator's own choice may be one that this user cannot write to."""
        chosen = os.environ.get(VARIABLE)
        if self.folder is None:
            return f"kept nowhere, so each start compiles; {VARIABLE} may name a folder that this user can write to"
        if chosen and self.folder.parent != Path(chosen):
            return f"kept in {self.folder}; {VARIABLE}={chosen} must be a folder that this user can write to"
        return f"kept in {self.folder}"

    def read(self, name: str, key: bytes) -> bytes:
        """Nothing when there is none, when it is broken, or when somebody else could have written it."""
        for folder in self._readable:
            content = self._read_believed(folder / name)
            sealed = content[_SEAL_BYTES:]
            if sealed and content[:_SEAL_BYTES] == self._seal(key, sealed):
                return sealed
        return b""

    def write(self, name: str, key: bytes, content: bytes) -> None:
        """Nothing is kept when the sources have changed since this process began to load them."""
        if self.folder is None or self.is_outdated():
            return
        with contextlib.suppress(OSError):  # a full disk costs the next start its time, and no more
            descriptor, new = tempfile.mkstemp(dir=self.folder)
            try:
                with os.fdopen(descriptor, "wb") as file:
                    file.write(self._seal(key, content) + content)
                    os.fchmod(descriptor, 0o644)
                Path(new).replace(self.folder / name)
            except OSError:
                Path(new).unlink()
                raise

    def is_outdated(self) -> bool:
        return self._digest_now() != self.digest

    @contextlib.contextmanager
    def one_at_a_time(self) -> Iterator[None]:
        """Processes that share a folder take turns; without one nothing is shared."""
        with contextlib.ExitStack() as turn:
            if self.folder is not None:
                with contextlib.suppress(OSError):  # a full disk
                    descriptor = os.open(self.folder / "lock", os.O_RDWR | os.O_CREAT, 0o600)
                    turn.callback(os.close, descriptor)
                    fcntl.flock(descriptor, fcntl.LOCK_EX)
            yield

    def remove_unused(self) -> None:
        """Folders of other versions in which no process has begun for long. One that still runs has its kernels in
        memory."""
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
        if _INSTALLATIONS.isdisjoint(self._beside_sources.parts):
            yield self._beside_sources
        with contextlib.suppress(RuntimeError):  # a user without a home
            yield Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "kibubu"
        yield from _last_resorts
        with contextlib.suppress(FileNotFoundError):  # no folder for temporary files either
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
    """What numba asks of the cache of one function; a file for each signature."""

    def __init__(self, cache: KernelCache, function: Callable[..., Any]) -> None:
        self._cache = cache
        self._function = f"{function.__module__}.{function.__qualname__}"
        self._line = function.__code__.co_firstlineno

    @property
    def cache_path(self) -> str | None:
        return str(self._cache.folder) if self._cache.folder else None

    def load_overload(self, signature: Any, target: Any) -> Any:
        """Loading needs numba's runtime alone. The compiler's registries would be a third of a node's start."""
        rtsys.initialize(target)
        content = self._cache.read(*self._name_and_key(signature, target.codegen()))
        return CompileResult._rebuild(target, *serialize.loads(content)) if content else None

    def save_overload(self, signature: Any, compiled: Any) -> None:
        if not compiled.library.has_dynamic_globals:  # addresses of this very process
            content = serialize.dumps(compiled._reduce())
            self._cache.write(*self._name_and_key(signature, compiled.codegen), content)

    def flush(self) -> None:
        """Nothing to do: what is compiled anew replaces what is there."""

    def _name_and_key(self, signature: Any, codegen: Any) -> tuple[str, bytes]:
        key = repr((self._function, self._line, signature, codegen.magic_tuple())).encode()
        return f"{self._function}-{hashlib.sha256(key).hexdigest()[:16]}", key
