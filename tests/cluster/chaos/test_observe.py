"""The log's published form, as chaos decodes it by itself, is the node's own."""

from __future__ import annotations

from cluster.chaos import observe
from node.ledger import entry, records


def test_the_decoded_form_is_the_nodes() -> None:
    assert records.OUTCOME == observe.OUTCOME
    assert entry.HEADER.format == observe._HEADER.format
    assert records.PAYMENT.itemsize == observe._PAYMENT_BYTES
    assert records.TRANSFER == observe.TRANSFER


def test_payments_are_read_again_if_a_hold_expires_meanwhile(monkeypatch):
    reserved, events = iter([500, 0, 0, 0]), iter([["held"], ["held", "expired"]])
    monkeypatch.setattr(observe, "read_reserved", lambda *_: {7: next(reserved)})
    monkeypatch.setattr(observe, "read_payments", lambda *_: {"n1": next(events)})
    assert observe.read_payments_and_reserved(None, None, [7], []) == ({"n1": ["held", "expired"]}, {7: 0})
