from __future__ import annotations

from decimal import Decimal
from typing import Any

import pytest
from kibubu.business.v1.common_pb2 import Reason, Refusal

from api_edge.dialects.gsma.formats import ERROR_CODES, error_object
from api_edge.dialects.gsma.interface import SCHEMAS
from api_edge.dialects.gsma.readers import COUNT_MAX, named_reader
from api_edge.dialects.gsma.resources.consents import FREQUENCIES
from api_edge.dialects.gsma.resources.transactions import KINDS_OF_TYPE
from api_edge.refusals import RefusedError
from tests.api_edge.dialects.gsma.caller import fault, named, validator

PARTY = named("msisdn", "+254712000001")
PAYMENT = {"amount": "150", "currency": "KES", "debitParty": PARTY}


@pytest.mark.parametrize(
    ("schema", "sent", "read"),
    [
        ("startDate", "2018-07-03T10:43:27.405Z", "2018-07-03"),
        ("requestDate", "2022-01-01T00:00:00", "2022-01-01T00:00:00Z"),
        ("requestDate", "2022-01-01T00:00:00 03:00", "2022-01-01T00:00:00+03:00"),
        ("numberOfPayments", "2", 2),
        ("numberOfPayments", COUNT_MAX, COUNT_MAX),
        ("descriptionText", "x" * 160, "x" * 160),
        ("idDocument", {"idType": "taxid", "otherIdDescription": "a"}, {"idType": "taxid", "otherIddescription": "a"}),
        ("requestTransactionType", PAYMENT | {"subType": None, "transactionStatus": "completed"}, PAYMENT),
    ],
)
def test_what_clients_send_becomes_valid(schema: str, sent: Any, read: Any) -> None:
    assert named_reader(schema)(sent, "") == read
    validator(schema).validate(read)


@pytest.mark.parametrize(
    ("change", "code", "field"),
    [
        ({"amount": Decimal("1.5")}, "formatError", "amount"),
        ({"amount": "1e3"}, "formatError", "amount"),
        ({"amount": "15\n"}, "formatError", "amount"),
        ({"amount": "-5"}, "negativeValue", "amount"),
        ({"amount": None}, "mandatoryValueNotSupplied", "amount"),
        ({"currency": ["KES"]}, "formatError", "currency"),
        ({"debitParty": None}, "mandatoryValueNotSupplied", "creditParty or debitParty"),
        ({"debitParty": PARTY * 11}, "lengthError", "debitParty"),
        ({"debitParty": [*PARTY, {"key": "msisdn"}]}, "mandatoryValueNotSupplied", "debitParty[1].value"),
        ({"descriptionText": "x" * 161}, "lengthError", "descriptionText"),
        ({"senderKyc": {"dateOfBirth": "1990-02-30"}}, "formatError", "senderKyc.dateOfBirth"),
    ],
)
def test_a_refusal_names_the_field(change: dict[str, Any], code: str, field: str) -> None:
    with pytest.raises(RefusedError) as caught:
        named_reader("requestTransactionType")(PAYMENT | change, "")
    assert fault(error_object(caught.value.refusal, 0)) == (code, field)


@pytest.mark.parametrize("count", [COUNT_MAX + 1, -1, True, Decimal("1.5"), Decimal("1E+999")])
def test_a_count_is_whole_and_bounded(count: Any) -> None:
    with pytest.raises(RefusedError):
        named_reader("numberOfPayments")(count, "")


def test_every_value_of_either_side_has_its_translation() -> None:
    assert set(FREQUENCIES) == set(SCHEMAS["frequencyType"]["enum"])
    assert set(KINDS_OF_TYPE) == set(SCHEMAS["type"]["enum"])
    assert set(ERROR_CODES) == set(Reason.values())
    for reason in ERROR_CODES:
        validator("errorObject").validate(error_object(Refusal(reason=reason, sentence="x" * 257), 0))
