"""Asks the processor for what lies at random places in memory before it is needed: of millions of accounts, hardly a
row is in its caches, and a kernel would wait for each in turn."""

from __future__ import annotations

from typing import Any

from llvmlite import ir
from numba.core import cgutils, types
from numba.extending import intrinsic

LINES = 6  # of 64 bytes in a row: COLUMN_COUNT words
_BYTE, _WORD = ir.IntType(8).as_pointer(), ir.IntType(32)
FETCHED_AHEAD = 16  # transfers whose rows are on their way from memory: as many as a core asks for at once


@intrinsic
def prefetch_row(typing_context: Any, rows: Any, number: Any) -> Any:
    """Every cache line of rows[number], of a C-contiguous int64 table, to be written."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        start = _address(context, builder, signature, arguments)
        for line in range(LINES):
            _prefetch(builder, builder.gep(start, [context.get_constant(types.intp, 64 * line)]), to_write=1)
        return context.get_dummy_value()

    return types.void(rows, types.intp), generate


@intrinsic
def prefetch_item(typing_context: Any, table: Any, at: Any) -> Any:
    """The cache line of table[at], of a C-contiguous table, to be read."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        _prefetch(builder, _address(context, builder, signature, arguments), to_write=0)
        return context.get_dummy_value()

    return types.void(table, types.intp), generate


@intrinsic
def prefetch_address(typing_context: Any, address: Any) -> Any:
    """The cache line at an address, to be read."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        _prefetch(builder, builder.inttoptr(arguments[0], _BYTE), to_write=0)
        return context.get_dummy_value()

    return types.void(types.intp), generate


@intrinsic
def word_at(typing_context: Any, address: Any) -> Any:
    """The unsigned word at an address: for a kernel that reads from one of many arrays."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        return builder.load(builder.inttoptr(arguments[0], ir.IntType(64).as_pointer()))

    return types.uint64(types.intp), generate


def _address(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
    """Of the item or row that the second argument numbers."""
    table = context.make_array(signature.args[0])(context, builder, arguments[0])
    stride = cgutils.unpack_tuple(builder, table.strides)[0]
    return builder.gep(builder.bitcast(table.data, _BYTE), [builder.mul(stride, arguments[1])])


def _prefetch(builder: Any, address: Any, *, to_write: int) -> None:
    kind = ir.FunctionType(ir.VoidType(), [_BYTE, _WORD, _WORD, _WORD])
    call = cgutils.get_or_insert_function(builder.module, kind, "llvm.prefetch.p0i8")
    builder.call(call, [address, _WORD(to_write), _WORD(3), _WORD(1)])  # 3 = kept in all caches, 1 = data
