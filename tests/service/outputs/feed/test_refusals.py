"""A refusal's event is the same whether it is built with others or alone, for every kind and status."""

import random
from itertools import product

import numpy as np
from msgspec.structs import replace

from node.ledger.statuses import PaymentStatus
from node.outputs.feed import events
from node.payments.kinds import KINDS
from tests.service.test_budgets import PIN, Platform

PAGE = 50


async def test_every_kind_and_status_gives_the_same_event(tmp_path, monkeypatch):
    platform, choose = Platform(tmp_path), random.Random(1).choice
    bank, payments = platform.bank, [await platform.prepare("send") for _ in range(PAGE)]
    await bank.call("MakePayments", payments=[{"payment": one, "pin": PIN} for one in payments])
    position = bank.store.applied_position
    opened = events.open_batch(next(iter(bank.store.export(position, position, 1 << 20))))
    records, cases = opened.entry.payments.copy(), np.array([*product(KINDS, PaymentStatus)])
    monkeypatch.setattr(
        events, "open_batch", lambda batch: type(opened)(batch, replace(opened.entry, payments=records))
    )
    values = {
        "legs": [0], "signer": [0, 1, 2], "payee_account": range(20), "amount_minor": [1, 2**63 - 1],
        "excise_minor": [0, 3], "stop_s": [0, 9], "question": [0, 1],
    }  # fmt: skip

    def read(together_min):
        monkeypatch.setattr(events, "REFUSALS_TOGETHER_MIN", together_min)
        return bank.feed.read(position, 0, position, payments=True, transfers=False).events

    for first in range(0, len(cases), PAGE):
        records["kind"], records["status"] = np.resize(cases[first:], (PAGE, 2)).T
        for name, choices in values.items():
            records[name] = [choose(choices) for _ in records]
        records["reference"].view("S20")[:] = [choose([b"", b"\xff\xc3", b"a\0b"]) for _ in records]
        together = read(1)
        assert (len(together), together) == (PAGE, read(PAGE + 1))
    bank.close()
