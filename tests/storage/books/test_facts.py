"""Stored facts keep the bytes that earlier releases wrote, for `verify` compares them."""

from __future__ import annotations

import json
import random

from node.ledger.history import Profile
from node.ledger.tables import IdTable
from node.storage.books.memtable import Memtable, fact_items, profile_in

SIGNS = 'aZ9 "\\/\n\x00\x7fé,[]ũ€😀'


def test_a_profile_is_what_json_makes_of_it() -> None:
    rng, memtable = random.Random(1), Memtable(IdTable())

    def text() -> str:
        return "".join(rng.choices(SIGNS, k=rng.randrange(6)))

    for number in range(1, 500):
        memtable.set_profile(number, Profile(text(), tuple((text(), text()) for _ in range(number % 4)), text()))
    for (_, value), profile in zip(dict(fact_items(memtable))["profiles"], memtable.profiles.values(), strict=True):
        assert value == json.dumps([profile.name, profile.handles, *filter(None, [profile.language])]).encode()
        assert profile_in(value) == profile
