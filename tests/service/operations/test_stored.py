"""Operations that are decoded together equal those that are decoded one at a time."""

import pytest
from kibubu.business.v1.operations_pb2 import (
    STATE_COMPLETED,
    STATE_FAILED,
    STATE_PENDING,
    STATE_UNSPECIFIED,
    Operation,
    State,
)

from node.ledger.documents import BODY_BYTES_MAX
from node.service.operations import stored
from tests.service.operations.shop import pay


@pytest.mark.parametrize("size", [127, 128, 16_383, 16_384, BODY_BYTES_MAX])
def test_bodies_of_any_size_are_decoded_together(size):
    bodies = (stored.OPERATION.encode(Operation(context=b"%" * length)) for length in range(size - 8, size))
    body, short = next(one for one in bodies if len(one) == size), stored.OPERATION.encode(Operation(business="duka"))
    assert stored.decode_all([short, body, b"", short]) == [*map(stored.OPERATION.decode, [short, body, b"", short])]


def test_an_operation_of_a_newer_release_is_refused_among_others():
    with pytest.raises(ValueError, match="format 2 is that of a newer release"):
        stored.decode_all([stored.OPERATION.encode(Operation()), Operation(format=2).SerializeToString()])


async def test_reading_many_operations_finds_the_newest_versions_in_memory_and_on_disk(shop):
    old = await shop.run(pay(shop.till, shop.customer), idempotency_key="old")
    new = await shop.run(pay(shop.customer, shop.till), idempotency_key="new")
    shop.store.checkpoint(wait=True)
    await shop.enter_pin(new)
    await shop.later(new)
    ids = [new.operation_id, old.operation_id]
    found = stored.read_all(shop.store, [*ids, bytes(16), b"", b"x" * 999, ids[0]])
    assert found == {one: stored.read(shop.store, one) for one in ids}
    assert all(map(stored.is_final, found.values()))


def test_only_ended_operations_are_final_even_if_a_text_looks_like_an_ended_state() -> None:
    misleading = Operation(state=STATE_COMPLETED).SerializeToString()
    operations = [
        Operation(state=STATE_PENDING),
        Operation(state=STATE_FAILED),
        Operation(state=STATE_PENDING, context=misleading),
        Operation(state=STATE_COMPLETED),
    ]
    bodies = [*map(stored.OPERATION.encode, operations)]
    assert stored.final_among(bodies) == {1: operations[1], 3: operations[3]}
    assert stored.final_among(bodies[:1]) == {}
    assert {*State.values()} == {STATE_UNSPECIFIED, STATE_PENDING, STATE_COMPLETED, STATE_FAILED}  # or add its encoding
