"""The compiled comparison says what the library's does."""

from __future__ import annotations

import random

import numpy as np
import pytest

from node.ledger.columns import COLUMN_COUNT, Column
from node.payments import pin as pin_rules
from node.payments.pin_kernels import are_right


def compared(keys, accounts, pins, verifiers) -> list[bool]:
    rows = np.zeros((len(accounts), COLUMN_COUNT), np.int64)
    rows[:, Column.PIN_VERIFIER_0 : Column.PIN_VERIFIER_1 + 1] = np.frombuffer(b"".join(verifiers), "<i8").reshape(
        -1, 2
    )
    typed = np.array([int.from_bytes(pin.encode()) for pin in pins])
    return are_right(keys, np.array(accounts), typed, rows).tolist()


@pytest.mark.parametrize("key_bytes", [1, 32, 64, 65, 200])
def test_it_agrees_with_the_library(key_bytes: int) -> None:
    rng = random.Random(key_bytes)
    *keys, foreign = (bytes([number]) + rng.randbytes(key_bytes - 1) for number in range(3))
    accounts = [rng.getrandbits(rng.randint(1, 63)) for _ in range(500)]
    pins = [f"{rng.randrange(10_000):04}" for _ in accounts]
    set_under = [rng.choice([*keys, foreign]) for _ in accounts]
    verifiers = list(map(pin_rules.verifier, set_under, accounts, pins, strict=True))
    assert compared(tuple(keys), accounts, pins, verifiers) == [key != foreign for key in set_under]


def test_one_pin_of_all_is_right() -> None:
    pins = [f"{number:04}" for number in range(10_000)]
    found = compared((b"k",), [7] * 10_000, pins, [pin_rules.verifier(b"k", 7, "2468")] * 10_000)
    assert np.flatnonzero(found).tolist() == [2468]


def test_every_bit_of_the_verifier_counts() -> None:
    right = int.from_bytes(pin_rules.verifier(b"k", 7, "2468"))
    others = [bytes(16), *((right ^ 1 << bit).to_bytes(16) for bit in range(128))]
    assert not any(compared((b"k",), [7] * len(others), ["2468"] * len(others), others))
