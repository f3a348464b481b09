"""Stored facts keep the bytes that earlier releases wrote, for `verify` compares them."""

from __future__ import annotations

import json
import random
from contextlib import closing
from pathlib import Path

from kibubu.raft.v1 import raft_pb2

from node.ledger.history import Profile
from node.ledger.tables import IdTable
from node.storage.books.memtable import Memtable, fact_items, profile_in
from tests.ledger.building import commands_entry
from tests.storage.stores import open_store, write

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


def test_cached_gaps_hide_no_stored_request_or_document(tmp_path: Path) -> None:
    ids, rng = [bytes([number]) * 16 for number in range(1, 10)], random.Random(1)
    keys = ["a", "a-", "a/1", "a/10", "a0", "b", "b/1", "c", "d"]
    puts = [
        raft_pb2.Command(request_id=request_id, put_document={"kind": "note", "key": key, "author": "t"})
        for request_id, key in zip(ids[1::3], keys[1::3], strict=True)
    ]
    with closing(open_store(tmp_path)) as store:
        write(store, commands_entry(puts))
        store.checkpoint(wait=True)
        for _ in range(300):
            first, last = sorted(rng.choices(range(9), k=2))
            assert store.may_remember_any([ids[last], ids[first]]) == any(n % 3 == 1 for n in range(first, last + 1))
            asked = rng.sample(keys, 5)
            assert store.current_versions("note", asked) == [int(key in keys[1::3]) for key in asked]
