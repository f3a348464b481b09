"""Bills, other wallets and banks: name checks, quotes, claims, tokens, discounts and settlement."""

from __future__ import annotations

import asyncio

import pytest
from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from node.ledger.columns import AccountKind
from node.products.rails import orders, terms
from node.products.rails.records.destinations import DESTINATION, QUOTE_VALID_S, is_nuban
from node.service.limits import NAME_LOOKUPS_DAY_MAX
from node.service.payments.mini_statement import recent_payments
from node.service.payments.stored import StoredPayments
from node.service.settings.documents import DocumentChanges
from tests.service.leader import SENT, Check
from tests.service.one_node import PIN, OneNode, raw
from tests.service.products.rails.exchange import FUNDS_MINOR
from tests.service.products.rails.hub import ABROAD, AMOUNT_MINOR, BANK, BILL, PLAN, WALLET, Hub
from tests.service.street import AbortedError

RESERVED, BLOCKED = "provider_has_not_answered", "refused_by_fraud_check"
SETTLEMENT = {"kind": payments_pb2.PAYMENT_KIND_SETTLE_TO_BANK, "payer_msisdn": "", "payer": "20001", "payee": ""}
TOKENS = ["1111 2222 3333 4444 5555", "6666 7777 8888 9999 0000"]


@pytest.fixture
async def hub(node: OneNode) -> Hub:
    return Hub(node)


async def delivered(hub: Hub, number: int, payment: dict, **report) -> None:
    assert (await hub.leader.pay(number, **payment)).status_name == RESERVED
    await hub.claims()
    assert await hub.report(number, pb.OUTCOME_SETTLED, partner="hub", **report) == pb.STATE_SETTLED


async def listed_tokens(hub: Hub) -> list[list[str]]:
    listed = await hub.call("ListTokens", "edge/a", msisdn="0712000001", currency="KES")
    return [[*one.tokens] for one in listed.tokens]


# --- quotes -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("payment", "field", "code", "account", "fee_minor"),
    [
        (BILL, "bill", "power/prepaid", "12345678901", 0),
        (WALLET, "wallet", "found", "254733000007", 1_300),
        (BANK, "bank", "000016", "0000014579", 1_300),
    ],
)
async def test_name_that_the_payer_saw_reaches_the_connector_and_every_record(
    hub: Hub, payment, field, code, account, fee_minor
):
    quote, (asked,) = await hub.quote(payment, code="found")
    assert (quote.status_name, quote.payee_name, quote.payee_number, quote.fee_minor) == (
        "ok",
        "Ada Obi",
        account,
        fee_minor,
    )
    assert (getattr(asked, field).account, asked.sender.name) == (account, "Wanjiku")
    outcome = await hub.leader.pay(1, quote=quote.quote, reference="rent", **payment)
    assert (outcome.status_name, outcome.payee_name, outcome.institution_name) == (
        RESERVED,
        "Ada Obi",
        quote.institution_name,
    )
    hub.new_leader()
    (claim,) = await hub.claims()
    assert getattr(claim, field) == pb.Destination(
        code=code, account=account, name="Ada Obi", receive_minor=AMOUNT_MINOR, receive_currency="KES", note="rent"
    )
    assert (claim.receipt, claim.sender.number, claim.send_time_ns) == (
        outcome.receipt,
        "254712000001",
        hub.leader.now_ns,
    )
    await hub.report(1, pb.OUTCOME_SETTLED, partner="hub")
    assert (hub.available("wanjiku"), hub.available("hub")) == (FUNDS_MINOR - AMOUNT_MINOR - fee_minor, AMOUNT_MINOR)
    released = hub.events()[-1].payment
    assert (released.state, released.payment.payee, released.payment.reference, released.outcome.payee_name) == (
        feed_pb2.PAYMENT_STATE_RELEASED, account, "rent", "Ada Obi",
    )  # fmt: skip
    (line,) = recent_payments(hub.leader.view, hub.accounts["wanjiku"], 1, with_reserved=True)
    assert (line.other_name, line.other_number) == ("Ada Obi", account)


async def test_payment_abroad_needs_its_own_unexpired_quote(hub: Hub):
    quote, _ = await hub.quote(ABROAD, receive_minor=14_226)
    assert (quote.payee_amount_minor, quote.payee_currency, quote.rate) == (14_226, "UGX", "28.452")
    forged = quote.quote[:-1] + bytes([quote.quote[-1] ^ 1])
    changes = [
        {"quote": b""}, {"quote": forged}, {"amount_minor": AMOUNT_MINOR - 100}, {"payee": "+256772000008"},
        {"payer_msisdn": "254712000002"},
    ]  # fmt: skip
    for number, change in enumerate(changes, 10):
        assert (
            await hub.leader.pay(number, **ABROAD | {"quote": quote.quote} | change)
        ).status_name == "quote_malformed"
    paid = await hub.leader.pay(1, quote=quote.quote, **ABROAD)
    assert (paid.status_name, paid.payee_amount_minor, paid.payee_currency) == (RESERVED, 14_226, "UGX")
    await hub.wait(QUOTE_VALID_S)
    assert (await hub.leader.pay(2, quote=quote.quote, **ABROAD)).status_name == "quote_has_expired"
    retried = await hub.leader.pay(1, **ABROAD)
    assert (retried.duplicate, retried.receipt, retried.payee_amount_minor) == (True, paid.receipt, 14_226)


async def test_answer_is_repeated_for_a_while_and_a_failure_is_not(hub: Hub):
    refused, _ = await hub.quote(ABROAD, result=pb.LOOKUP_RESULT_UNAVAILABLE)
    first, _ = await hub.quote(ABROAD, receive_minor=14_000)
    again, asked = await hub.quote(ABROAD, receive_minor=13_000)
    assert (refused.status_name, again, asked) == ("provider_refused", first, [])
    await hub.wait(orders.LOOKUP_REPEATED_NS / 1e9)
    assert (await hub.quote(ABROAD, receive_minor=13_000))[0].payee_amount_minor == 13_000


@pytest.mark.parametrize(
    ("payment", "answer", "status", "is_asked"),
    [
        (BILL, {"result": pb.LOOKUP_RESULT_NOT_FOUND}, "payee_not_found", True),
        (BILL, {"result": pb.LOOKUP_RESULT_REFUSED}, "provider_refused", True),
        (BILL, {"amount_min_minor": AMOUNT_MINOR + 1}, "amount_outside_tariff", True),
        (BILL, {"receive_minor": -1}, "provider_refused", True),
        (ABROAD, {}, "provider_refused", True),
        (BILL | {"amount_minor": 500_100}, {}, "amount_outside_tariff", False),
        (BILL | {"institution": "water"}, {}, "payee_not_found", False),
        (BILL | {"payee": "12<3"}, {}, "payee_not_found", False),
        (BILL | {"payee": "1" * 35}, {}, "payee_not_found", False),
        (BILL | {"reference": "x" * 21}, {}, "reference_malformed", False),
        (BANK | {"payee": "0000014578"}, {}, "payee_not_found", False),
        (WALLET | {"payee": "0712000009"}, {}, "payee_not_found", False),
        (BANK | {"payer_msisdn": "254711000001"}, {}, "kind_unknown", False),
    ],
)
async def test_refused_quote_has_no_signature_and_bad_input_asks_no_partner(
    hub: Hub, payment, answer, status, is_asked
):
    quote, asked = await hub.quote(payment, **answer)
    assert (quote.status_name, quote.quote, bool(asked)) == (status, b"", is_asked)


async def test_silent_partner_times_out_and_delays_no_other(hub: Hub, monkeypatch):
    monkeypatch.setattr(orders, "LOOKUPS_WAITING_MAX", 1)
    far = SENT | BANK | {"institution": "far"}
    waiting = asyncio.create_task(hub.call("QuoteOutgoingPayment", "operator/a", payment=far))
    assert (await hub.quote(BANK))[0].status_name == "ok"
    crowded = await hub.call("QuoteOutgoingPayment", "operator/a", payment=far | {"payee": "7"})
    assert (crowded.quote.status_name, waiting.done()) == ("provider_refused", False)
    waiting.cancel()
    hub.new_leader()
    monkeypatch.setattr(orders, "LOOKUP_ANSWER_S", 0.01)
    assert (await hub.call("QuoteOutgoingPayment", "operator/a", payment=far)).quote.status_name == "provider_refused"


async def test_phone_cannot_harvest_names(hub: Hub):
    results = [await hub.quote(BILL | {"payee": str(meter)}, "edge/a") for meter in range(NAME_LOOKUPS_DAY_MAX + 2)]
    assert [quote.payee_name for quote, _ in results] == ["Ada Obi"] * (NAME_LOOKUPS_DAY_MAX + 1) + [""]
    assert (results[-1][0].is_name_withheld, results[-1][1]) == (True, [])
    abroad, _ = await hub.quote(ABROAD, "edge/a", receive_minor=14_000)
    assert (abroad.payee_name, b"Ada" in abroad.quote, abroad.payee_amount_minor) == ("", False, 14_000)


def test_nuban_check_digit():
    assert is_nuban("0000014579", "011")
    assert is_nuban("0000000220", "000011")
    assert [digit for digit in range(10) if is_nuban(f"000001457{digit}", "011")] == [9]
    assert is_nuban("1234567893", "50515") == is_nuban("1234567893", "950515")
    assert not is_nuban("000014579", "011")


async def test_account_number_longer_than_the_record_is_kept_whole(hub: Hub):
    iban = {**BANK, "institution": "far", "payee": "SN08 SN01 0015 2000 0485 0000 3035"}
    await hub.leader.pay(1, **iban)
    assert StoredPayments(hub.leader.view).lookup(1).payment.payee == "SN08SN0100152000048500003035"
    other = await hub.leader.pay(2, refuse_repeat=True, **iban | {"payee": "SN08 SN01 0015 2000 0485 0000 3036"})
    same = await hub.leader.pay(3, refuse_repeat=True, **iban)
    assert (other.status_name, same.status_name) == (RESERVED, "same_payment_was_just_made")


async def test_only_priced_institutions_are_listed(hub: Hub, monkeypatch):
    listed = await hub.call("ListInstitutions", "edge/a", currency="KES")
    assert [(one.institution, one.currency) for one in listed.wallets] == [("other", "KES"), ("uganda", "UGX")]
    assert ([one.name for one in listed.banks], listed.has_airtime) == (["First Bank", "Far Bank"], False)
    monkeypatch.delitem(hub.leader.view.tariffs.in_force(404, hub.leader.now_ns).tables, BANK["kind"])
    hub.leader.view.order_makers.clear()
    listed = await hub.call("ListInstitutions", "edge/a", currency="KES")
    assert (len(listed.banks), len(listed.billers), listed.has_airtime) == (0, 1, True)


# --- tokens and discounts ---------------------------------------------------------------------------------------------


async def test_tokens_are_announced_once_and_listed_newest_first(hub: Hub):
    await delivered(hub, 1, BILL, tokens=TOKENS, units="79.9 kWh")
    await hub.report(1, pb.OUTCOME_SETTLED, partner="hub", tokens=["another"])
    await delivered(hub, 2, BILL, tokens=TOKENS[:1])
    first, _ = [one.token for one in hub.events() if one.HasField("token")]
    assert ([*first.tokens], first.units, first.account, first.payer_msisdn) == (
        TOKENS,
        "79.9 kWh",
        "12345678901",
        "254712000001",
    )
    assert await listed_tokens(hub) == [TOKENS[:1], TOKENS]
    await hub.report(2, pb.OUTCOME_REVERSED, partner="hub")
    assert await listed_tokens(hub) == [TOKENS]
    assert not (await hub.call("ListTokens", "edge/a", msisdn="0712000002", currency="KES")).tokens


@pytest.mark.parametrize(("resolution", "tokens"), [(pb.RESOLUTION_DELIVERED, [TOKENS]), (pb.RESOLUTION_REFUND, [])])
async def test_late_token_goes_only_to_a_payer_who_was_charged(hub: Hub, resolution, tokens):
    await hub.leader.pay(1, **BILL)
    await hub.claims()
    await hub.wait(1_000)
    await hub.approve(await hub.propose(1, resolution))
    await hub.report(1, pb.OUTCOME_SETTLED, partner="hub", tokens=TOKENS)
    assert await listed_tokens(hub) == tokens


async def test_token_survives_a_leader_that_dies_after_the_report(hub: Hub):
    await hub.leader.pay(1, **BILL)
    await hub.claims()
    hub.node.immediate = False
    reporting = asyncio.create_task(hub.report(1, pb.OUTCOME_SETTLED, partner="hub", tokens=TOKENS))
    await hub.node.until_waiting()
    hub.node.lose_next(but_apply=True)
    with pytest.raises(AbortedError):
        await reporting
    hub.node.immediate = True
    hub.new_leader()
    await hub.wait(1)
    assert (await listed_tokens(hub), hub.available("hub")) == ([TOKENS], AMOUNT_MINOR)


@pytest.mark.parametrize(
    ("payment", "reported_minor", "booked_minor"),
    [(BILL, 1_500, 1_500), (BILL, 12_501, 0), (BILL, -5, 0), (BANK, 100, 0)],
)
async def test_discount_is_revenue_until_the_payment_is_reversed(hub: Hub, payment, reported_minor, booked_minor):
    await delivered(hub, 1, payment, discount_minor=reported_minor)
    await hub.report(1, pb.OUTCOME_SETTLED, partner="hub", discount_minor=reported_minor)
    assert hub.available("hub") == AMOUNT_MINOR - booked_minor
    await hub.report(1, pb.OUTCOME_REVERSED, pb.OUTCOME_REVERSED, partner="hub")
    assert [hub.available(name) for name in ("hub", "fees", "excise", "wanjiku")] == [0, 0, 0, FUNDS_MINOR]


async def test_first_memo_is_returned_with_later_queries(hub: Hub):
    await hub.leader.pay(1, **WALLET)
    await hub.claims()
    for memo in ("condition", "another"):
        await hub.report(1, pb.OUTCOME_UNKNOWN, partner="hub", memo=memo)
    hub.new_leader()
    await hub.wait(61)
    assert [(one.action, one.memo) for one in await hub.claims()] == [(pb.ACTION_QUERY, "condition")]


# --- settlement -------------------------------------------------------------------------------------------------------


async def test_business_settles_only_to_the_account_that_two_people_registered(hub: Hub):
    agent, own = hub.accounts["agent"], {"institution": "first", "account": "00000-14579", "name": "Agent One Ltd"}
    proposal = await hub.call("ProposeBankAccount", account_number=agent, bank_account=own)
    assert (await hub.leader.pay(1, **SETTLEMENT)).status_name == "payee_not_found"
    with pytest.raises(AbortedError, match="another person"):
        await hub.approve(proposal.proposal_id, "finance/amina")
    assert "0000014579 of Agent One Ltd" in (await hub.approve(proposal.proposal_id)).what
    shown = await hub.call("GetBankAccount", "edge/a", msisdn="0711000001", currency="KES")
    assert (shown.bank_account.account, shown.bank_account.institution_name) == ("0000014579", "First Bank")
    elsewhere = await hub.leader.pay(2, **SETTLEMENT | {"payee": "0000000220"})
    by_customer = await hub.leader.pay(3, **SETTLEMENT | {"payer": "", "payer_msisdn": "254712000001"})
    assert (elsewhere.status_name, by_customer.status_name) == ("payee_not_found", "payer_is_no_merchant")
    assert (await hub.leader.pay(4, pin=PIN, **SETTLEMENT)).status_name == RESERVED
    (claim,) = await hub.claims()
    assert (claim.payment_id, claim.bank.name, claim.sender.number, claim.sender.is_business) == (
        raw(4),
        "Agent One Ltd",
        "20001",
        True,
    )
    await hub.approve((await hub.call("ProposeBankAccount", account_number=agent)).proposal_id)
    assert (await hub.leader.pay(5, **SETTLEMENT)).status_name == "payee_not_found"


@pytest.mark.parametrize(("verdict", "status"), [("refuse", BLOCKED), ("hold", BLOCKED), ("allow", RESERVED)])
async def test_business_on_a_fraud_list_cannot_settle(node: OneNode, verdict, status):
    hub, own = Hub(node, fraud=Check()), {"institution": "first", "account": "0000014579", "name": "Agent One Ltd"}
    proposal = await hub.call("ProposeBankAccount", account_number=hub.accounts["agent"], bank_account=own)
    await hub.approve(proposal.proposal_id)
    hub.restrict("254711000001", verdict)
    assert (await hub.leader.pay(1, **SETTLEMENT)).status_name == status
    assert len(await hub.claims()) == (status == RESERVED)


@pytest.mark.parametrize(
    ("owner", "change", "field"),
    [
        ("wanjiku", {}, "account_number"),
        ("till", {"institution": "power"}, "institution"),
        ("till", {"account": "0000014578"}, "account"),
        ("till", {"name": " "}, "name"),
    ],
)
async def test_bad_bank_account_is_refused_with_its_field(hub: Hub, owner, change, field):
    own = {"institution": "first", "account": "0000014579", "name": "Shop"} | change
    with pytest.raises(AbortedError, match=f"^{field}: must"):
        await hub.call("ProposeBankAccount", account_number=hub.accounts[owner], bank_account=own)


# --- the document -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ('code = "power/prepaid"', "", "billers.power.code: is required"),
        ('partner = "silent"', 'partner = "nobody"', "banks.far.partner: must name"),
        ('["256"]', '["25473"]', "prefix 25473 must be listed only once"),
        ('["256"]', '["+256"]', "wallets.uganda.prefixes: a prefix"),
        ('"UGX"', '"XXX"', "wallets.uganda.currency"),
        ('"011"', '"11"', "banks.first.nuban_code"),
        ('"Far Bank"', '"A bank with too long a name"', "name"),
        ("amount_max_minor = 500000", "amount_max_minor = 5\namount_min_minor = 6", "amount_max_minor"),
        ("[banks.far]", '[airtime]\n2547 = "hub"\n[banks.far]', "an airtime partner cannot serve other rails"),
        ("silent", "alpha", "kind liquidity with the handle KES/partner-alpha"),
    ],
)
async def test_bad_document_is_refused_with_its_field(hub: Hub, old, new, error):
    changes = DocumentChanges.__new__(DocumentChanges)
    changes.store = hub.node.store
    assert hub.leader.view.parties.kind_of(hub.accounts["alpha"]) == AccountKind.AIRTIME
    terms.describe_change(changes, raft_pb2.PutDocument(body=PLAN.encode()))
    with pytest.raises(ValueError, match=error):
        terms.describe_change(changes, raft_pb2.PutDocument(body=PLAN.replace(old, new).encode()))


async def test_no_request_id_confirms_a_guess_of_the_payees_name(hub: Hub):
    quote, _ = await hub.quote(BANK)
    await hub.leader.pay(1, quote=quote.quote, **BANK)
    store = hub.node.store
    (stored,) = DESTINATION.page(store)
    guesses = (stored.value, replace(stored.value, name=""))
    ids = [DESTINATION.put(int(stored.key, 16), one, replaces_version=0).request_id for one in guesses]
    assert (stored.value.name, [store.remembered(one) is not None for one in ids]) == ("Ada Obi", [False, True])
