"""The examples in the OpenAPI documents use the operator's currency and phone numbers."""

import json
import re

import pytest

from api_edge.dialect_interface import json_bytes
from api_edge.dialects import discover
from api_edge.own import own_dialect
from api_edge.pages import _document, _localised
from kibubu_client.phones import currency_of_phone


def dialects():
    return [own_dialect(), *discover().values()]


def test_kenyan_documents_are_unchanged():
    for dialect in dialects():
        assert json_bytes(_localised(dialect.openapi())) == json_bytes(dialect.openapi())


@pytest.mark.parametrize(("country", "currency", "code"), [("NG", "NGN", "234"), ("SN", "XOF", "221")])
def test_examples_are_those_of_the_operators_country(as_operator, country, currency, code):
    as_operator(country=country)
    text = " ".join(json.dumps(json.loads(_document(dialect, [""]))) for dialect in dialects())
    assert '"JPY", "KES"' in text  # GSMA's list of all currencies
    assert not re.findall(r".{40}(?:KES|2547).{20}", re.sub(r'"enum": \[.*?]', "", text))
    assert f'"currency": "{currency}"' in text
    assert ('"150.00"' in text) == (currency == "NGN")
    phones = set(re.findall(rf"\b{code}[0-9]{{9,10}}\b", text))
    assert len(phones) > 1
    assert set(map(currency_of_phone, phones)) == {currency}
