"""The request IDs of a large entry are checked together. That must give the same outcomes as checking each one."""

from __future__ import annotations

import random
from pathlib import Path

import pytest
from kibubu.raft.v1 import raft_pb2

from node.ledger.statuses import CommandStatus
from tests.ledger.building import commands_entry
from tests.storage.stores import open_store, write


def put(request_id: bytes, body: bytes) -> raft_pb2.Command:
    document = raft_pb2.PutDocument(kind="note", key="a", body=body, author="test")
    return raft_pb2.Command(request_id=request_id, put_document=document)


@pytest.mark.parametrize("seed", range(3))
def test_each_request_id_is_applied_once_in_entries_of_any_size(tmp_path: Path, seed: int) -> None:
    rng, store, first_bodies = random.Random(seed), open_store(tmp_path), dict[bytes, bytes]()
    for number in range(1, 200):
        # Consecutive new IDs, and at most one that is repeated or malformed.
        prefix = rng.randbytes(8) + number.to_bytes(7, "big")
        ids = [prefix + bytes([at]) for at in range(rng.randint(1, 8))]
        odd = rng.choice([[], [bytes(16)], [prefix], [ids[0]], [*first_bodies][-1:], [*first_bodies][:1]])
        if number % 3 == 0 and first_bodies:  # a retry of a whole run of IDs
            ids, odd = [*first_bodies][-rng.randint(4, 12) :], []
        commands = [put(one, rng.choice([b"x", b"y"])) for one in rng.sample(ids + odd, len(ids + odd))]
        expected = []
        for command in commands:
            request_id, body = command.request_id, command.put_document.body
            if len(request_id) != 16 or not any(request_id):
                expected.append(CommandStatus.REQUEST_ID_MUST_NOT_BE_ZERO)
            elif request_id not in first_bodies:
                first_bodies[request_id] = body
                expected.append(CommandStatus.OK)
            elif first_bodies[request_id] == body:
                expected.append(CommandStatus.EXISTS)
            else:
                expected.append(CommandStatus.REQUEST_ID_USED_FOR_ANOTHER_REQUEST)
        assert [one.status for one in write(store, commands_entry(commands)).commands] == expected
        if rng.random() < 0.2:
            store.checkpoint(wait=rng.random() < 0.5)
    store.checkpoint(wait=True)
    assert not store.verify().problems
    store.close()
