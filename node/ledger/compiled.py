"""Defines the numba decorators with which the ledger's kernels are compiled.

Kernels use only integers and array rows, so numba's reference counting is turned off. It took two thirds of a
transfer's time in the kernel, as measured with perf.

Kernels that change the state hold the GIL. Other threads read the account rows, and must not see part of a linked chain
that is then rolled back.
"""

from __future__ import annotations

from pathlib import Path

from kibubu_client import country_clock, currencies
from kibubu_shared.process.kernel_cache import KernelCache, importers

_LEDGER = Path(__file__).parent
_SHARED = [Path(country_clock.__file__), Path(currencies.__file__)]
SOURCES = [*sorted({*_LEDGER.glob("*.py"), *importers(_LEDGER.parent, __name__)}), *_SHARED]
"""Every file that contains a kernel, or code that is compiled into one."""

cache = KernelCache(SOURCES)

njit = cache.njit(error_model="numpy", _nrt=False)
"""Compile a function of scalars and arrays that allocates nothing."""

unlocked = cache.njit(nogil=True, error_model="numpy", _nrt=False)
"""Like `njit`, but release the GIL. Use it only for arrays that no other thread accesses."""

allocating = cache.njit(nogil=True, error_model="numpy")
"""Like `unlocked`, but for a function that allocates arrays."""

inlined = cache.njit(error_model="numpy", _nrt=False, inline="always")
"""Like `njit`, but inline the function, because passing ten arrays costs more than a transfer's arithmetic."""

merged = cache.njit(error_model="numpy", _nrt=False, forceinline=True)
"""Like `inlined`, but let LLVM do the inlining, which compiles much faster when such functions call each other."""
