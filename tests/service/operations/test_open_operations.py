"""A new leader finds all that is open, in pages whose number does not grow with history."""

from __future__ import annotations

from node.service.operations.stored import Draft
from node.service.operations.writer import SPAN_FACTOR, SPAN_MIN, OpenOperations
from tests.service.one_node import OneNode, raw


def test_one_that_stays_open_does_not_hold_the_pages_back(node: OneNode) -> None:
    kept, expected, passing = OpenOperations(), set[bytes](), list[bytes]()
    for version in range(1, 201):
        draft, opened = Draft(node.store, version), [raw(100 * version + at) for at in range(50)]
        page = kept.write(draft, opened, set(passing))
        node.command(put_document=draft.commands()[0].put_document)
        kept.apply(page)
        expected = expected - set(passing) | set(opened)
        passing = opened[1:] if version % 10 == 1 else opened
        assert 100 * (version - page.first_version - 2) <= SPAN_FACTOR * len(expected) + SPAN_MIN
        if version % 7 == 0:
            kept = OpenOperations.load(node.store)
        assert set(kept) == expected
