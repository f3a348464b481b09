"""A rule that only the staged path implements also holds under load, in quotes from followers and in bulk payments."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.screens.v1.screens_pb2 import ReadResponse

from node.ledger.columns import AccountKind, Column
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.service import payments
from node.service.payments import plain_orders
from node.service.payments.calls import response_of
from node.service.payments.extensions import ORDER_MAKERS, PRODUCT_RULES
from node.service.payments.order import OK
from node.service.payments.rules import Context, OnFastPath, PaymentRule, Phase
from node.service.payments.stages.validation import RULES
from node.servicers.screens import Quotes
from tests.service.one_node import PIN, raw
from tests.service.products.bulk.test_fast_path import Firm
from tests.service.town import Town

REFUSAL, REFUSED = PaymentStatus.PROVIDER_REFUSED, "provider_refused"
PAYERS = 20
EXPECTED = [REFUSED] + ["ok"] * (PAYERS - 1)


@pytest.fixture(autouse=True)
def _restore_rules() -> Iterator[None]:
    installed = [*PRODUCT_RULES]
    yield
    PRODUCT_RULES[:] = installed


def ban(account: int, **declared: Any) -> None:
    """Add a rule that refuses payments to this account."""
    PRODUCT_RULES.append(
        PaymentRule("ban", lambda _, payment, __: REFUSAL if payment.order.payee_account == account else OK, **declared)
    )


class Crowd:
    """Twenty customers who each send money to a different payee. The tests ban the first payee."""

    def __init__(self, town: Town) -> None:
        self.town, self.leader = town, town.leader()
        payers = town.parties([AccountKind.CUSTOMER] * PAYERS, shillings=1_000)
        payees = town.parties([AccountKind.CUSTOMER] * PAYERS)
        self.banned = payees[0].account
        self.payments = [
            pb.Payment(
                payment_id=raw(town.new_id()), kind=pb.PAYMENT_KIND_SEND_MONEY, payer_msisdn=payer.phone,
                payee=payee.phone, amount_minor=15_000, currency="KES",
            )
            for payer, payee in zip(payers, payees, strict=True)
        ]  # fmt: skip

    async def pay(self) -> tuple[list[str], int]:
        """Return the statuses, and how many payments took the fast path."""
        requests = [(pb.MakePaymentRequest(payment=one, pin=PIN), one) for one in self.payments]
        replies = await self.leader.pipeline.answer_all(requests)
        statuses = [item.outcome.status_name for item in response_of(replies).items]
        return statuses, sum(isinstance(one, bytes) for one in replies)

    def quote_on_follower(self) -> tuple[list[str], int]:
        """Return the statuses, which are empty where the leader must answer, and the number of vectorised quotes."""
        response = ReadResponse()
        vectorised = Quotes(self.leader.view).answer(self.payments, response)
        return [quote.status_name for quote in response.quotes], len(vectorised)


@pytest.fixture
async def crowd(tmp_path: Path) -> AsyncIterator[Crowd]:
    town = Town(tmp_path)
    yield Crowd(town)
    town.node.store.close()


@pytest.mark.parametrize("phase", Phase)
async def test_undeclared_rule_holds_under_load(crowd: Crowd, phase: Phase) -> None:
    ban(crowd.banned, phase=phase)
    assert await crowd.pay() == (EXPECTED, 0)
    assert crowd.town.balance(crowd.banned) == 0


@pytest.mark.parametrize("phase", Phase)
async def test_rule_sees_the_accounts_of_the_payment_that_it_checks(crowd: Crowd, phase: Phase) -> None:
    def refuse_rich(_: Any, __: Any, context: Context) -> PaymentStatus:
        return REFUSAL if context.payer[Column.CREDITS_POSTED] > 1_000_000 else OK

    crowd.town.fund([(crowd.leader.view.parties.customer("KES", crowd.payments[0].payer_msisdn), 1_000_000)])
    PRODUCT_RULES.append(PaymentRule("refuse rich payers", refuse_rich, phase))
    assert await crowd.pay() == (EXPECTED, 0)


@pytest.mark.parametrize("declared", [OnFastPath.CHECKED, OnFastPath.NOT_APPLICABLE])
async def test_fast_path_trusts_a_declaration(crowd: Crowd, declared: OnFastPath) -> None:
    """This also proves that the other tests' load takes the fast path unless a rule prevents it."""
    ban(crowd.banned, fast_path=declared)
    assert crowd.quote_on_follower() == (["ok"] * PAYERS, PAYERS)
    assert await crowd.pay() == (["ok"] * PAYERS, PAYERS)


async def test_rule_that_names_its_accounts_leaves_other_payments_on_the_fast_path(crowd: Crowd) -> None:
    ban(crowd.banned, may_concern=lambda _, __, payee: payee == crowd.banned)
    assert crowd.quote_on_follower() == (["", *EXPECTED[1:]], PAYERS - 1)
    assert await crowd.pay() == (EXPECTED, PAYERS - 1)


async def test_rule_for_another_kind_leaves_sends_on_the_fast_path(crowd: Crowd) -> None:
    ban(crowd.banned, kinds={PaymentKind.PAY_TILL})
    assert await crowd.pay() == (["ok"] * PAYERS, PAYERS)


async def test_undeclared_rule_holds_in_quotes(crowd: Crowd) -> None:
    ban(crowd.banned)
    assert crowd.quote_on_follower() == (["", *EXPECTED[1:]], 0)
    first = crowd.payments[0]
    assert crowd.leader.quote(payer_msisdn=first.payer_msisdn, payee=first.payee).status_name == REFUSED


async def test_rule_after_the_pin_is_not_revealed_by_quotes(crowd: Crowd) -> None:
    ban(crowd.banned, phase=Phase.FUNDS)
    assert crowd.quote_on_follower() == (["ok"] * PAYERS, PAYERS)
    first = crowd.payments[0]
    assert crowd.leader.quote(payer_msisdn=first.payer_msisdn, payee=first.payee).status_name == "ok"


async def test_product_that_makes_the_orders_of_an_everyday_kind_is_not_bypassed(
    crowd: Crowd, monkeypatch: pytest.MonkeyPatch
) -> None:
    def make_order(view: Any, request: Any) -> Any:
        order: Any = plain_orders.pay(view, request)
        return order.refused(REFUSAL) if order.payee_account == crowd.banned else order

    monkeypatch.setitem(ORDER_MAKERS, PaymentKind.SEND_MONEY, make_order)
    assert await crowd.pay() == (EXPECTED, 0)


@pytest.mark.parametrize("names_accounts", [False, True])
async def test_undeclared_rule_holds_for_bulk_rows(tmp_path: Path, *, names_accounts: bool) -> None:
    firm = Firm(tmp_path, by_column=True)
    banned = firm.hire(PAYERS)[0].account
    ban(banned, may_concern=(lambda _, __, payee: payee == banned) if names_accounts else None)
    assert firm.stored is not None
    previews = await firm.batch_rows.report(firm.stored, firm.numbers, with_prospects=True)
    assert [row.prospect.status_name for row in previews] == EXPECTED
    assert [row.outcome.status_name for row in await firm.pay()] == EXPECTED
    assert firm.town.balance(banned) == 0
    firm.town.node.store.close()


def test_core_rules_keep_everyday_payments_on_the_fast_path() -> None:
    slow = [rule.name for rule in RULES if rule.fast_path is OnFastPath.STAGED and rule.may_concern is None]
    assert not slow, "check these rules on the fast path too, or give them `may_concern`"


OUTSIDE_THE_TABLE = {
    "stages/intake.py": (
        "KIND_UNKNOWN PAYER_NOT_FOUND PAYMENT_CHALLENGED PAYMENT_ID_MUST_NOT_BE_ZERO "
        "PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT PAYMENT_ONLY_IN_A_BATCH "
        "QUESTION_HAS_EXPIRED QUESTION_NOT_ASKED QUOTE_HAS_EXPIRED"
    ),
    "plain_orders.py": (
        "AMOUNT_MUST_BE_POSITIVE CURRENCY_DIFFERS PAYEE_NOT_FOUND PAYER_IS_PAYEE PAYER_NOT_FOUND "
        "PROVIDER_HAS_NOT_ANSWERED REFERENCE_MALFORMED"
    ),
    "stages/pricing.py": (
        "AMOUNT_OUTSIDE_TARIFF OPERATOR_ACCOUNT_MISSING OPERATOR_ACCOUNT_MISSING PRICE_HAS_CHANGED "
        "QUOTE_HAS_EXPIRED TARIFF_MISSING"
    ),
    "stages/risk.py": "HELD_FOR_REVIEW PAYMENT_CHALLENGED REFUSED_BY_FRAUD_CHECK",
    "processor.py": "OPERATOR_HAS_NOT_THE_MONEY PAYEE_BALANCE_LIMIT_EXCEEDED",
}


@pytest.mark.parametrize("name", OUTSIDE_THE_TABLE)
def test_no_refusal_is_added_outside_the_rule_table(name: str) -> None:
    source = (Path(payments.__file__).parent / name).read_text()
    statuses = " ".join(sorted(re.findall(r"PaymentStatus\.([A-Z_]+)", source)))
    assert statuses == OUTSIDE_THE_TABLE[name], "the fast path would skip a check here: add a PaymentRule instead"
