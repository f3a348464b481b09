"""ConfigService and the fields of documents, at each limit and one above."""

from __future__ import annotations

from collections.abc import Callable
from datetime import date
from typing import Any

import pytest
from kibubu.config.v1 import config_pb2 as pb
from kibubu.ledger.v1 import ledger_pb2
from kibubu.raft.v1 import raft_pb2

from node.ledger.documents import AUTHOR_BYTES_MAX
from node.ledger.fraud_costs import COST_MAX, CostsError, costs_from
from node.ledger.statuses import CommandStatus
from node.ledger.tiers import DORMANT_DAYS_MAX, NAME_CHARACTERS_MAX, TierError, parse_tiers
from node.ledger.usage import TIERS_MAX
from node.payments.rates import AGE_S_MAX, DIGITS_MAX, VALID_S_MAX, RateError, parse_rate
from node.products.fraud_review.rules.labels import COMMENT_LETTERS_MAX, check_document
from node.service import limits
from node.service.fraud.rules import LISTED_MAX, RulesError, rules_from
from tests.ledger.building import command, commands_entry
from tests.service.approvals.test_proposals import Operators, _compiled, office
from tests.service.limits.borders import at_most, text_of
from tests.service.one_node import OneNode, raw

__all__ = ["_compiled", "office"]  # fixtures
pytestmark = pytest.mark.timeout(300)  # the first test of a machine waits for the compiler
LISTED = {"msisdn": "254712000001", "verdict": "hold", "until": date(2027, 1, 31)}


def tier(**changes: object) -> object:
    fields = {"number": 1, "name": "n", "currency": "KES", "utc_offset_minutes": 180} | changes
    return parse_tiers("\n".join(["[[tier]]", *(f"{key} = {value!r}" for key, value in fields.items())]).encode())


def label(letters: int) -> object:
    return check_document("1" * 32, f'label = "fraud"\nsource = "confirmed"\ncomment = "{"é" * letters}"'.encode())


@pytest.mark.parametrize(
    ("field", "most", "parse", "error"),
    [
        ("rate", DIGITS_MAX, lambda n: parse_rate({"rate": "1" * n}), RateError),
        ("rate", DIGITS_MAX, lambda n: parse_rate({"rate": "0." + "1" * n}), RateError),
        ("valid_s", VALID_S_MAX, lambda n: parse_rate({"rate": "1", "valid_s": n}), RateError),
        ("age_s_max", AGE_S_MAX, lambda n: parse_rate({"rate": "1", "age_s_max": n}), RateError),
        ("name", NAME_CHARACTERS_MAX, lambda n: tier(name="é" * n), TierError),
        ("number", TIERS_MAX - 1, lambda n: tier(number=n), TierError),
        ("dormant_after_days", DORMANT_DAYS_MAX, lambda n: tier(dormant_after_days=n), TierError),
        ("wrong_hold_minor", COST_MAX, lambda n: costs_from({"wrong_hold_minor": n}), CostsError),
        ("lists", LISTED_MAX, lambda n: rules_from({"lists": [LISTED] * n}), RulesError),
        ("comment", COMMENT_LETTERS_MAX, label, ValueError),
    ],
)
def test_a_field(field: str, most: int, parse: Callable[[int], object], error: type[Exception]) -> None:
    parse(most)
    with pytest.raises(error, match=f"{field}: "):
        parse(most + 1)


def test_bytes_of_an_author(node: OneNode) -> None:
    puts = [raft_pb2.PutDocument(kind="a", key="b", author=text_of(AUTHOR_BYTES_MAX + above)) for above in (0, 1)]
    outcomes = node.write(commands_entry([command(put_document=put) for put in puts])).commands
    assert [one.status for one in outcomes] == [CommandStatus.OK, CommandStatus.DOCUMENT_AUTHOR_MALFORMED]


async def test_a_page_of_documents(office: Operators) -> None:
    for number in range(limits.DOCUMENTS_PAGE_MAX + 1):
        office.node.command(put_document=raft_pb2.PutDocument(kind="biller", key=str(number), author="amina"))
    stub = office.config("amina")

    def page(size: int, token: str = "") -> Any:
        return stub.ListDocuments(pb.ListDocumentsRequest(kind="biller", page_size=size, page_token=token))

    first = await at_most(limits.DOCUMENTS_PAGE_MAX, page)
    sizes = [len(one.documents) for one in (first, await page(0, first.next_page_token), await page(0))]
    assert sizes == [limits.DOCUMENTS_PAGE_MAX, 1, limits.DOCUMENTS_PAGE_DEFAULT]


async def test_proposals_that_are_listed(office: Operators) -> None:
    await office.put("amina", 1, "two_persons", b'accounts = ["overdraft"]')
    change: Any = {"account_number": office.people["wanjiku"], "set_overdraft_limit_minor": 1}
    updates = [
        ledger_pb2.AccountUpdate(request_id=raw(1_000 + n), **change) for n in range(limits.PROPOSALS_SHOWN_MAX + 1)
    ]
    proposed = await office.ledger("amina").UpdateAccounts(ledger_pb2.UpdateAccountsRequest(updates=updates))
    assert len({result.proposal_id for result in proposed.results}) == len(updates)
    listed = await office.config("amina").ListProposals(pb.ListProposalsRequest())
    assert len(listed.proposals) == limits.PROPOSALS_SHOWN_MAX
