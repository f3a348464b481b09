from __future__ import annotations

import numpy as np
from kibubu.payments.v1 import payments_pb2 as p

from node.service.rpc.packing import packed_items

NUMBERS = (0, 1, 127, 128, 16_383, 16_384, (1 << 63) - 1, -1, -(1 << 63))
NAMES = ("", "a", "é" * 64, "a\0", "x" * 127, "x" * 128, "x" * 16_383, "x" * 16_384, "x" * 100_000)


def test_the_library_reads_what_was_written() -> None:
    fields = p.Outcome.DESCRIPTOR.fields_by_name
    numbers = np.array([fields["amount_minor"].number, fields["stop_until_ns"].number])
    texts = np.array([fields["payee_name"].number, fields["receipt"].number])
    names = [name.encode() for name in NAMES]
    items = packed_items(numbers, np.array([NUMBERS, NUMBERS[::-1]]).T.copy(), texts, [names, names[::-1]])
    wanted = [
        p.Outcome(amount_minor=amount, stop_until_ns=until, payee_name=name, receipt=receipt)
        for amount, until, name, receipt in zip(NUMBERS, NUMBERS[::-1], NAMES, NAMES[::-1], strict=True)
    ]
    assert [item.outcome for item in p.MakePaymentsResponse.FromString(b"".join(items)).items] == wanted
    assert [p.MakePaymentsResponse.FromString(item).items[0].outcome for item in items] == wanted
