"""Taxes reach their own accounts, are named wherever a payment is shown, and go back to where they came from."""

import asyncio
from contextlib import closing
from pathlib import Path

import numpy as np
import pytest
from kibubu.payments.v1 import payments_pb2 as p
from kibubu.screens.v1.screens_pb2 import ReadResponse

from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.records import TransferFlag
from node.ledger.statuses import FraudDecision, TransferCode
from node.outputs.feed import vectorised_events
from node.payments.plan import Leg, pack_chain, pack_legs, pack_verdict
from node.payments.prices import TAX_MARK
from node.payments.tariffs import KIND_NAMES, DatedTariffs, Fee, tariff_of
from node.products.reversals.orders import propose_reversal
from node.service.limits import PAYMENTS_IN_CALL_MAX, PAYMENTS_IN_SCORE_MAX
from node.service.payments.calls import unpacked
from node.service.payments.stages import posting
from node.service.payments.stages.intake import order_or_result
from node.servicers.screens import Quotes
from tests.service import every_kind
from tests.service.every_kind.circumstances import COLUMNS
from tests.service.every_kind.test_every_kind import ROWS, _scene
from tests.service.one_node import PIN, raw
from tests.service.outputs.feed.test_full_events import events_of, pages_of
from tests.service.statements.reader import Reader
from tests.service.taxed import TAXED, named, open_tax_accounts
from tests.service.town import Town
from ussd_edge.sms.source import _taxes_by_payment

OF_SEND = [("Duty", 100), ("VAT", 176), ("Levy", 1_500)]
OF_SHARE = [("Duty", 100), ("VAT", 176)]
OF_BILLER = [*OF_SHARE, ("Retenue à la source", 2_000)]


class TaxedTown(Town):
    def __init__(self, folder):
        super().__init__(folder)
        self.vat, self.levy = open_tax_accounts(self.node)
        kinds = [AccountKind.CUSTOMER, AccountKind.CUSTOMER, AccountKind.PAYBILL]
        self.me, self.friend, self.biller = self.parties(kinds, shillings=10_000)
        self.send = {
            "kind": p.PAYMENT_KIND_SEND_MONEY, "payer_msisdn": self.me.phone, "payee": self.friend.phone,
            "amount_minor": 100_000, "currency": "KES",
        }  # fmt: skip
        self.bill = self.send | {"kind": p.PAYMENT_KIND_PAY_BILL, "payee": self.biller.number, "reference": "A1"}
        self.set_prices(TAXED)

    def set_prices(self, text):
        self.tariffs = DatedTariffs.of([tariff_of(text.encode(), "test")])

    def earned(self):
        return [self.balance(one) for one in (self.system("fees"), self.system("excise"), self.vat, self.levy)]

    async def give_back(self, number, amount_minor):
        back = {"kind": p.PAYMENT_KIND_REVERSAL, "payer_msisdn": self.friend.phone, "original_payment_id": raw(1)}
        assert not (await self.leader().pay(number, **back, amount_minor=amount_minor)).status


@pytest.fixture
def town(tmp_path):
    with closing((town := TaxedTown(tmp_path)).node.store):
        yield town


async def test_quote_outcome_retry_statement_and_feed_name_the_taxes(town, monkeypatch):
    leader = town.leader()
    for number, payment, wanted in ((1, town.send, (2_776, OF_SEND, [])), (2, town.bill, (1_276, OF_SHARE, OF_BILLER))):
        screens = ReadResponse()
        assert Quotes(leader.view).answer([p.Payment(**payment)], screens)
        shown = [leader.quote(**payment), *screens.quotes, *[await leader.pay(number, **payment) for _ in range(2)]]
        for one in (*shown, events_of(town)[-1].payment.outcome):
            assert (one.fee_minor, named(one.taxes), named(one.payee_taxes)) == wanted
        line = Reader(town).newest(town.me)
        assert (line.out_minor, line.fee_minor, named(line.taxes)) == (100_000, *wanted[:2])
    line = Reader(town).newest(town.biller)
    assert (line.in_minor, line.fee_minor, named(line.taxes)) == (100_000, 3_276, OF_BILLER)
    assert town.earned() == [3_000, 300, 528, 3_500]
    (page,) = pages_of(town, in_columns=True)
    assert named(page.content.plain.taxes) == [("Duty", [100, 100]), ("VAT", [176, 176]), ("Levy", [1_500, 0])]
    assert named(page.content.plain.payee_taxes) == [(name, [0, minor]) for name, minor in OF_BILLER]
    together = events_of(town)
    monkeypatch.setattr(vectorised_events, "are_ordinary_transfers", lambda outcomes: np.zeros(len(outcomes), bool))
    assert events_of(town) == together


async def test_columns_keep_the_order_of_taxes_although_an_earlier_payment_owes_only_the_last(town):
    leader = town.leader()
    for number, amount_minor in ((1, 20_000), (2, 100_000)):
        await leader.pay(number, **town.send | {"amount_minor": amount_minor})
    (page,) = pages_of(town, in_columns=True)
    assert _taxes_by_payment(page.content.plain.taxes, 2) == [(("Levy", 300),), (*OF_SEND,)]


async def test_every_way_to_pay_is_taxed_only_if_its_money_moves(town):
    prices = Path(every_kind.__file__).with_name("prices.toml").read_text().replace("excise_percent = 15", "")
    kinds = [name for name in KIND_NAMES.values() if f"[{name}]" in prices and name != "redeem_voucher"]
    levy = f'name = "Levy"\naccount = "tax-levy"\non = "amount"\nincluded = false\npercent = 1\nkinds = {kinds}'
    town.set_prices(f"{prices}\n[[taxes]]\n{levy}")
    taxed = set()
    for row in ROWS:
        for column in ("paid", "released", "refused") if row.answers["refused"] == "held" else ("paid",):
            scene = await _scene(town, row.way, row.to, column)
            before = town.balance(town.levy)
            told = await COLUMNS[column](scene)
            levied = town.balance(town.levy) - before
            assert not told.gsma_code, (row.way, told.status_name)
            assert not scene.wrong
            if column == "refused":
                assert (levied, scene.gained(scene.case.payer)) == (0, 0), row.way
            elif levied < 0:  # a reversal with the fee
                assert (levied, scene.gained(scene.case.payee)) == (-1_200, row.payee + 12), row.way
            elif levied:
                assert (levied, scene.gained(scene.case.payee)) == (1_200, row.payee), row.way
                taxed.add(KIND_NAMES.get(scene.way.kind))
    assert set(kinds) - taxed == {"send_to_unregistered"}  # Its levy is posted when the voucher is redeemed.
    assert "redeem_voucher" in taxed
    town.node.assert_balanced()


@pytest.mark.parametrize("release", [True, False])
async def test_verdict_ends_all_eight_legs_of_a_held_payment(town, release):
    town.check.decision, leader = FraudDecision.HOLD, town.leader()
    await leader.pay(1, **town.bill)
    await leader.admission.submit(transfers=pack_verdict(1, 8, b"amina", release=release))
    assert town.earned() == [release * minor for minor in (2_000, 200, 352, 2_000)]
    assert town.available(town.me.account) == 1_000_000 - release * 101_276


async def test_last_part_of_a_reversal_returns_the_taxes_that_were_paid(town):
    town.document("reversal_fees", "KES", b'send_money = "always"')
    await town.leader().pay(1, **town.send)
    town.set_prices(TAXED.replace("tax-levy", "tax-other").replace("VAT", "GST").replace("= 16", "= 20"))
    town.set_flags(town.vat, AccountFlag.FROZEN)
    await town.give_back(2, 99_999)
    assert town.earned() == [1_000, 100, 176, 1_500]
    await town.give_back(3, 1)
    assert (town.earned(), town.balance(town.me.account)) == ([0] * 4, 1_000_000)
    assert named(Reader(town).newest(town.me).taxes) == [(name, -minor) for name, minor in OF_SEND]


async def test_tax_on_a_free_payment_is_returned_once(town):
    town.document("reversal_fees", "KES", b'send_money = "always"')
    leader = town.leader()
    await leader.pay(1, **town.send | {"amount_minor": 40_000})
    town.fund([(town.friend.account, -1_030_000), (town.levy, 9_000)])
    await leader.pipeline.decide(propose_reversal(leader.view, 2, 1, 0, b"amina", return_fee=True), "")
    assert await town.end(leader, 2, TransferFlag.POST)
    town.fund([(town.friend.account, 30_000)])
    await town.give_back(3, 30_000)
    assert (town.balance(town.levy), town.balance(town.me.account)) == (9_000, 1_000_000)


@pytest.mark.parametrize(("customer_percent", "kept"), [(50, [1_000, 100]), (0, [2_000, 200])])
async def test_reversal_of_a_payment_from_0_1_0_leaves_the_merchants_duty(town, monkeypatch, customer_percent, kept):
    def with_one_duty_leg(number, code, amount_minor, fee, *rest, **options):
        moved = fee.payee_excise_minor
        fee = Fee(fee.fee_minor + moved, fee.excise_minor + moved, fee.payee_fee_minor - moved)
        return pack_legs(number, code, amount_minor - moved, fee, *rest, **options)

    prices = TAXED.partition("taxes = [")[0].replace("customer_percent = 50", f"{customer_percent = }")
    town.set_prices(f"{prices}excise_percent = 10")
    (leader := town.leader()).pipeline.fast_path_from = 99
    with monkeypatch.context() as patched:
        patched.setattr(posting, "pack_legs", with_one_duty_leg)
        await leader.pay(1, **town.bill)
    await leader.pipeline.decide(propose_reversal(leader.view, 2, 1, 0, b"amina", return_fee=True), "")
    assert await town.end(leader, 2, TransferFlag.POST)
    assert town.earned()[:2] == kept


async def pay_together(leader, payments):
    requests = [p.MakePaymentRequest(payment=one, pin=PIN) for one in payments]
    return [
        unpacked(one).status_name for one in await leader.pipeline.answer_all([(one, one.payment) for one in requests])
    ]


@pytest.mark.parametrize("fast_path_from", [1, 99])
async def test_payment_is_refused_whole_if_its_tax_cannot_be_paid(town, fast_path_from):
    async def status(**changes):
        (leader := town.leader()).pipeline.fast_path_from = fast_path_from
        return (await pay_together(leader, [town.send | changes | {"payment_id": raw(town.new_id())}]))[0]

    assert await status(quoted_fee_minor=2_775) == "price_has_changed"
    assert await status(amount_minor=1_000_000 - 12_700 + 1) == "insufficient_funds"
    town.set_flags(town.levy, AccountFlag.FROZEN)
    assert await status() == town.leader().quote(**town.send).status_name == "operator_account_missing"
    town.set_prices(TAXED.replace("tax-levy", "tax-other"))
    assert await status() == "operator_account_missing"
    assert await status(amount_minor=100) == "ok"
    assert town.earned() == [0] * 4


async def test_large_call_does_not_wait_for_a_backlog_of_ready_orders(town):
    def payments(count):
        payers = town.parties([AccountKind.CUSTOMER] * count, shillings=2_000)
        return [town.bill | {"payer_msisdn": one.phone, "payment_id": raw(one.account)} for one in payers]

    backlog, call, leader = payments(PAYMENTS_IN_SCORE_MAX), payments(PAYMENTS_IN_CALL_MAX), town.leader()
    requests = [p.MakePaymentRequest(payment=one, pin=PIN) for one in backlog]
    orders = [order_or_result(leader.view, one, one.payment, {}) for one in requests]
    await asyncio.gather(*(leader.pipeline.decide(one, PIN) for one in orders), pay_together(leader, call))
    first, last = (leader.view.history.payment(int.from_bytes(one["payment_id"])) for one in (call[0], backlog[-1]))
    assert first.position < last.position


async def test_raw_transfer_cannot_pose_as_a_tax_on_a_statement(town):
    leg = Leg(
        town.me.account, town.friend.account, 500, TransferCode.EXCISE_DUTY, 404, narrative=b"VAT", reference=TAX_MARK
    )
    await town.leader().admission.submit(transfers=pack_chain(1, [leg]))
    lines = [Reader(town).newest(one) for one in (town.me, town.friend)]
    assert [(one.fee_minor, named(one.taxes)) for one in lines] == [(500, []), (-500, [])]


async def test_legs_of_the_largest_micro_batch_fit_in_a_log_entry(town):
    halves = [town.parties([AccountKind.CUSTOMER] * (PAYMENTS_IN_SCORE_MAX // 2), shillings=2_000) for _ in range(2)]
    calls = [
        [town.bill | {"payer_msisdn": one.phone, "payment_id": raw(one.account)} for one in half] for half in halves
    ]
    leader = town.leader()
    first, second = await asyncio.gather(*(pay_together(leader, call) for call in calls))
    assert {*first, *second} == {"ok"}
