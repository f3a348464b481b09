"""Provides CPU prefetch instructions for the kernels.

With millions of accounts, almost no row is in the CPU cache, and a kernel would otherwise stall on each row in turn.
"""

from __future__ import annotations

from typing import Any

from llvmlite import ir
from numba.core import cgutils, types
from numba.extending import intrinsic

LINES = 6  # 64-byte cache lines in a row of COLUMN_COUNT words
_BYTE, _WORD = ir.IntType(8).as_pointer(), ir.IntType(32)
FETCHED_AHEAD = 16  # how many transfers ahead rows are prefetched; about what a core can have in flight


@intrinsic
def prefetch_row(typing_context: Any, rows: Any, number: Any) -> Any:
    """Prefetch all cache lines of `rows[number]` for writing. `rows` must be a C-contiguous int64 table."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        start = _address(context, builder, signature, arguments)
        for line in range(LINES):
            _prefetch(builder, builder.gep(start, [context.get_constant(types.intp, 64 * line)]), to_write=1)
        return context.get_dummy_value()

    return types.void(rows, types.intp), generate


@intrinsic
def prefetch_item(typing_context: Any, table: Any, at: Any) -> Any:
    """Prefetch the cache line of `table[at]` for reading. `table` must be C-contiguous."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        _prefetch(builder, _address(context, builder, signature, arguments), to_write=0)
        return context.get_dummy_value()

    return types.void(table, types.intp), generate


@intrinsic
def prefetch_address(typing_context: Any, address: Any) -> Any:
    """Prefetch the cache line at an address for reading."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        _prefetch(builder, builder.inttoptr(arguments[0], _BYTE), to_write=0)
        return context.get_dummy_value()

    return types.void(types.intp), generate


@intrinsic
def word_at(typing_context: Any, address: Any) -> Any:
    """Load the unsigned 64-bit word at an address. This lets a kernel read from one of many arrays."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        return builder.load(builder.inttoptr(arguments[0], ir.IntType(64).as_pointer()))

    return types.uint64(types.intp), generate


def _address(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
    """Generate the address of the item or row whose index is the second argument."""
    table = context.make_array(signature.args[0])(context, builder, arguments[0])
    stride = cgutils.unpack_tuple(builder, table.strides)[0]
    return builder.gep(builder.bitcast(table.data, _BYTE), [builder.mul(stride, arguments[1])])


def _prefetch(builder: Any, address: Any, *, to_write: int) -> None:
    kind = ir.FunctionType(ir.VoidType(), [_BYTE, _WORD, _WORD, _WORD])
    call = cgutils.get_or_insert_function(builder.module, kind, "llvm.prefetch.p0i8")
    builder.call(call, [address, _WORD(to_write), _WORD(3), _WORD(1)])  # 3 = kept in all caches, 1 = data
