"""How the ledger's kernels are compiled: integers and array rows only, so numba need not count references, which cost
more than the work itself (two thirds of a transfer's time in the kernel, measured with perf).

What works on the state keeps the interpreter's lock: other threads read the account rows, and must not see a chain of
transfers halfway that is undone when its last member fails.
"""

from __future__ import annotations

from pathlib import Path

from kibubu_client import country_clock, currencies
from kibubu_process.kernel_cache import KernelCache, importers

_LEDGER = Path(__file__).parent
_SHARED = [Path(country_clock.__file__), Path(currencies.__file__)]
SOURCES = [*sorted({*_LEDGER.glob("*.py"), *importers(_LEDGER.parent, __name__)}), *_SHARED]
"""Every file that has a kernel, or something that is compiled into one."""

cache = KernelCache(SOURCES)

njit = cache.njit(error_model="numpy", _nrt=False)
"""A function of scalars and arrays that allocates nothing."""

unlocked = cache.njit(nogil=True, error_model="numpy", _nrt=False)
"""The same for arrays that no other thread looks at: the interpreter goes on meanwhile."""

allocating = cache.njit(nogil=True, error_model="numpy")
"""The same for a function that makes arrays."""

inlined = cache.njit(error_model="numpy", _nrt=False, inline="always")
"""As njit, but compiled into each caller: a call that passes ten arrays costs more than a transfer's arithmetic."""

merged = cache.njit(error_model="numpy", _nrt=False, forceinline=True)
"""As inlined, but by LLVM: much quicker to compile where such functions call each other."""
