"""A payment kind is declared once, in the node. These tests name each other place that a kind is missing from."""

from __future__ import annotations

import pytest
from kibubu.payments.v1 import payments_pb2

from api_edge.dialects.gsma.resources.transactions import KINDS_OF_TYPE
from console import labels
from kibubu_shared.admin.vocabulary import PAYMENT_KINDS
from node.ledger.statuses import PaymentKind
from node.payments.kinds import KINDS, KindTerms, new_kind, register
from node.payments.tariffs import KIND_NAMES
from node.service.statements.customer_statements import WORDS
from ussd_edge.menu import payment_texts
from ussd_edge.menu.orders import Kind
from ussd_edge.sms.sentences import SENTENCES

_IN_PROTO = dict(payments_pb2.PaymentKind.items())


def places_without(terms: KindTerms) -> list[str]:
    kind = terms.kind
    is_requested_singly = not terms.only_in_batch and kind != _IN_PROTO["PAYMENT_KIND_RECEIVE_FROM_PARTNER"]
    is_there = {
        "PaymentKind in proto/kibubu/payments/v1/payments.proto": _IN_PROTO.get(f"PAYMENT_KIND_{kind.name}") == kind,
        "the tariff's tables": not terms.is_priced or (terms.priced_as or kind) in KIND_NAMES,
        "the lines of statements": kind in WORDS,
        "Kind in ussd_edge/menu/orders.py": not is_requested_singly or Kind.__members__.get(kind.name) == kind,
        "_CONFIRM in ussd_edge/menu/payment_texts.py": not is_requested_singly or kind in payment_texts._CONFIRM,
        "_DONE in ussd_edge/menu/payment_texts.py": not is_requested_singly or kind in payment_texts._DONE,
        "SENTENCES in ussd_edge/sms/sentences.py": kind in SENTENCES,
        "PAYMENT_KINDS in kibubu_shared/admin/vocabulary.py": (
            not is_requested_singly or f"PAYMENT_KIND_{kind.name}" in PAYMENT_KINDS.values()
        ),
        "_KINDS in console/labels.py": kind in labels._KINDS,
        "KINDS_OF_TYPE in the GSMA dialect": any(kind in kinds for kinds in KINDS_OF_TYPE.values()),
    }
    return [place for place, found in is_there.items() if not found]


@pytest.mark.parametrize("terms", KINDS.values(), ids=lambda terms: terms.kind.name)
def test_every_place_knows_the_kind(terms):
    assert places_without(terms) == []


def test_a_new_kind_is_reported_missing_from_every_place():
    assert len(places_without(KindTerms(new_kind("LOAN", 999), "msisdn"))) == 10


def test_no_place_has_a_kind_that_the_node_lacks():
    in_node = {terms.kind.name: int(terms.kind) for terms in KINDS.values()}
    in_proto = {name.removeprefix("PAYMENT_KIND_"): number for name, number in _IN_PROTO.items() if number}
    in_ledger = {kind.name: int(kind) for kind in PaymentKind if kind is not PaymentKind.CHECK_BALANCE}
    for copy in (in_proto, in_ledger, dict(Kind.__members__)):
        assert copy.items() <= in_node.items()


@pytest.mark.parametrize("number", [PaymentKind.REFUND, PaymentKind.CHECK_BALANCE, 0, 65_536])
def test_a_number_that_is_taken_or_does_not_fit_is_refused(number):
    with pytest.raises(ValueError, match="payment kind LOAN"):
        register(KindTerms(new_kind("LOAN", int(number)), "msisdn"))
