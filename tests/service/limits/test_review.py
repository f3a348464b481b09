"""ReviewService, at each limit and one above."""

from __future__ import annotations

import pytest
from kibubu.review.v1 import review_pb2 as pb

from node.products.fraud_review.rules.verdicts import OPINIONS_MAX, Opinion, with_opinion
from node.service import limits
from node.service.rpc.errors import InvalidRequestError
from tests.service.limits.borders import at_most, text_of
from tests.service.products.fraud_review.test_servicer import RELEASE, Office, certificates, office, warm

__all__ = ["certificates", "office", "warm"]  # fixtures
pytestmark = pytest.mark.timeout(300)  # the first test of a machine waits for the compiler


@pytest.mark.parametrize("method", ["ListHeldPayments", "ListWaitingPayments", "ListLabels", "ListReversals"])
async def test_the_size_of_a_page(office: Office, method: str) -> None:
    call, request = getattr(office.stub, method), getattr(pb, f"{method}Request")
    await at_most(limits.REVIEW_PAGE_MAX, lambda n: call(request(page_size=n)))


async def test_bytes_of_an_analysts_name_and_comment(office: Office) -> None:
    first, second = await office.hold(1), await office.hold(2)
    named = await at_most(limits.ANALYST_BYTES_MAX, lambda n: office.decide(first, RELEASE, text_of(n)))
    noted = await at_most(limits.REVIEW_COMMENT_BYTES_MAX, lambda n: office.decide(second, RELEASE, comment=text_of(n)))
    assert named.state == noted.state == pb.REVIEW_STATE_RELEASED


def test_analysts_of_one_payment() -> None:
    opinions = list[Opinion]()
    for number in range(OPINIONS_MAX):
        opinions = with_opinion(opinions, Opinion(f"analyst{number}", "release", ""))
    with pytest.raises(InvalidRequestError, match="at most"):
        with_opinion(opinions, Opinion("another", "release", ""))
    replaced = with_opinion(opinions, Opinion("analyst0", "refuse", ""))
    assert replaced == [*opinions[1:], Opinion("analyst0", "refuse", "")]


async def test_the_history_that_an_analyst_sees(office: Office) -> None:
    for _ in range(limits.REVIEW_HISTORY_MAX):
        office.node.fund(office.people["otieno"], 1, office.people["issuance"])
    assert len((await office.get(await office.hold(1))).payee_history) == limits.REVIEW_HISTORY_MAX


async def test_neighbours_in_the_picture(office: Office) -> None:
    """The payer is one of the payee's neighbours."""
    node, payee = office.node, office.people["otieno"]
    for number in range(limits.REVIEW_NEIGHBOURS_MAX):
        node.fund(node.account("till", str(number)), 1, payee)
    assert len((await office.get(await office.hold(1))).links) == limits.REVIEW_NEIGHBOURS_MAX


async def test_payments_between_neighbours_in_the_picture(office: Office) -> None:
    one, other = office.people["achieng"], office.people["till"]
    for neighbour in (one, other):
        office.node.fund(neighbour, 1, office.people["otieno"])
    for _ in range(limits.REVIEW_NEIGHBOUR_HISTORY_MAX + 1):
        office.node.fund(other, 1, one)
    links = (await office.get(await office.hold(1))).links
    assert [link.payments for link in links if link.from_account == one] == [limits.REVIEW_NEIGHBOUR_HISTORY_MAX]
