"""Freezes, reversals, court holds and caps cover a person's wallet, savings and lock together."""

import asyncio
import re

import pytest
from kibubu.holdings.v1.holdings_pb2 import HOLDING_KIND_DEBT, HOLDING_KIND_FUNDS
from kibubu.payments.v1.payments_pb2 import Payment
from kibubu.review.v1.review_pb2 import VERDICT_REFUSE, VERDICT_RELEASE

from console.index import writer
from kibubu_client.currencies import CURRENCIES
from node.installed import PRODUCTS
from node.ledger import rules, ruleset
from node.ledger.columns import SUB_ACCOUNT_KINDS, AccountFlag
from node.ledger.records import TransferFlag
from node.ledger.statuses import TransferCode
from node.products.customers.public import CustomerStates
from node.products.holdings.rules import court_holds_of
from node.products.reversals.rules import PaymentReturns
from node.products.savings.jobs import daily_run
from node.products.savings.records import NOTICE
from node.service.accounts.customer_records import CUSTOMER, Customer, Identity
from node.service.accounts.freezes import freeze_of
from node.service.payments.holdings import DECLARED, FUNDS, Holdings, fund_accounts
from node.service.payments.mini_statement import recent_payments
from node.service.payments.pipeline import FAST_PATH_FROM
from node.service.payments.quotes import quote_of
from node.service.rpc.codec import pack_transfers
from tests.service.one_node import PIN
from tests.service.outputs.audit.bank import AMINA, BARAKA, Bank
from tests.service.products.overdraft.lending import DAY_S, Lending
from tests.service.products.savings.bank import document, offer, put_terms
from tests.service.street import AbortedError
from tests.ussd_edge.sms.test_messages import STYLE, WORDS_OF
from ussd_edge.ledger.payments import _answer_of
from ussd_edge.menu import account_texts
from ussd_edge.menu.words import Words
from ussd_edge.sms.formatting import SmsFormatters
from ussd_edge.sms.messages import messages_of

CARE = "care/neema"


class Saver:
    """Has received KES 1,000 by mistake, has saved 300 of it and has locked 500."""

    @classmethod
    async def begin(cls, lending):
        self = cls()
        self.lending, self.bank, self.party = lending, lending.bank, await lending.borrower(shillings=0)
        self.mistake_id = self.bank.new_id()
        assert not (
            await self.bank.pay(payment_id=self.mistake_id, payee=self.party.phone, amount_minor=100_000)
        ).status
        own = {"msisdn": self.party.phone, "currency": "KES", "pin": PIN}
        for action, more in ("OPEN", {}), ("START_LOCK", {"lock_days": 10, "target_minor": 50_000}):
            await self.bank.call(
                "ManageSavings", request_id=self.bank.new_id(), action=f"SAVINGS_ACTION_{action}", **own, **more
            )
        assert [await self.move("SAVE", 30_000), await self.move("LOCK_SAVINGS", 50_000)] == ["ok", "ok"]
        self.accounts = [*fund_accounts(lending.view.store, self.party.account)]
        return self

    def payment(self, kind, amount_minor, **more):
        own = {"payment_id": self.bank.new_id(), "payer_msisdn": self.party.phone, "currency": "KES"}
        return own | more | {"kind": f"PAYMENT_KIND_{kind}", "amount_minor": amount_minor}

    async def move(self, kind, amount_minor):
        return (await self.lending.make(self.payment(kind, amount_minor))).status_name

    async def call(self, method, who=CARE, **fields):
        return await self.bank.call(method, who, account_number=self.party.account, **fields)

    def available(self):
        return [*map(self.bank.town.available, self.accounts)]

    async def listed(self):
        return {one.name: one.amount_minor for one in (await self.call("ListHoldings")).holdings}

    def freeze(self):
        self.bank.node.command(change_flags={"account_number": self.party.account, "add": AccountFlag.FROZEN})

    async def reverse(self, amount_minor=0):
        self.reversal_id = self.bank.new_id()
        ids = {"payment_id": self.reversal_id, "original_payment_id": self.mistake_id}
        return (await self.bank.call("ProposeReversal", AMINA, amount_minor=amount_minor, **ids)).outcome.status_name

    async def decide(self, verdict=VERDICT_RELEASE):
        await self.bank.call("DecideReversal", BARAKA, payment_id=self.reversal_id, verdict=verdict)

    async def hold(self, amount_minor, reference="HC 12/2027", request_id=b""):
        fields = {"request_id": request_id or self.bank.new_id(), "reference": reference, "amount_minor": amount_minor}
        return (await self.call("PlaceCourtHold", **fields)).held_minor

    async def propose_end(self, **fields):
        return (
            await self.call("ProposeCourtHoldEnd", request_id=self.bank.new_id(), reference="hc 12/2027", **fields)
        ).proposal_id

    async def pass_days(self, days):
        run = daily_run(self.lending.view, self.bank.leader.admission)
        await run.poll()
        for _ in range(days):
            self.bank.wait(DAY_S)
            await run.poll()

    def texts(self, phone=None):
        events = self.bank.feed.read(
            1, 0, self.bank.store.applied_position, payments=True, transfers=False, notices=True
        ).events
        every = (sms for event in events for sms in messages_of(event, SmsFormatters(WORDS_OF, STYLE)))
        return [sms.text for sms in every if sms.msisdn == (phone or self.party.phone)]

    def mini_statement(self, count):
        lines = recent_payments(self.lending.view, self.party.account, count, with_reserved=True)
        return "\n".join(account_texts._line(Words(CURRENCIES["KES"], WORDS_OF["en"]), one)[6:] for one in lines)

    async def update(self, who=AMINA, **change):
        update = {"request_id": self.bank.new_id(), "account_number": self.party.account} | change
        return (await self.bank.call("UpdateAccounts", who, updates=[update])).results[0]

    async def propose_number(self, msisdn):
        return (await self.call("ProposeNumberChange", request_id=self.bank.new_id(), msisdn=msisdn)).proposal_id

    async def newest_line(self, account):
        return (await self.bank.call("GetCustomerStatement", CARE, account_number=account)).lines[0]


@pytest.fixture
async def saver(tmp_path):
    bank = Bank(tmp_path)
    offer(bank.node)
    yield await Saver.begin(Lending(bank))
    bank.close()


def test_every_product_declares_its_holdings_and_every_sub_account_has_one_product():
    assert [name for name, product in PRODUCTS.items() if product.holdings == Holdings()] == []
    assert sorted(kind for one in DECLARED for kind in (*one.funds, *one.debts)) == sorted(SUB_ACCOUNT_KINDS)
    # The ledger's freeze and the console's list of dormant money cannot import the declarations.
    assert {*FUNDS} == {*rules._SAVINGS} == {*writer.SAVINGS}


async def test_no_transfer_code_passes_a_legal_freeze_in_either_direction(saver):
    bank = saver.bank
    await saver.call("SetLegalFreeze", AMINA, is_frozen=True)
    for side in ("debit_account", "credit_account"):
        codes = {*TransferCode, 1_001} - ({TransferCode.INTEREST} if side == "credit_account" else set())
        transfers = [bank.transfer(code=code, **{side: one}) for one in saver.accounts for code in codes]
        results = (await bank.call("CreateTransfers", AMINA, transfers=transfers)).results
        assert {one.status_name for one in results} == {f"{side}_frozen", "code_is_for_the_platform_alone"}
    interest = bank.transfer(1, code=TransferCode.INTEREST, credit_account=saver.accounts[1], flags=TransferFlag.LINKED)
    tax = bank.transfer(2, code=TransferCode.WITHHOLDING_TAX, debit_account=saver.accounts[1])
    await bank.call("CreateTransfers", AMINA, transfers=[interest, tax])
    assert await saver.reverse() == "payer_frozen"
    assert saver.available() == [20_000, 30_000, 50_000]
    await saver.call("SetLegalFreeze", AMINA, is_frozen=False)
    assert (await bank.debit(debit_account=saver.accounts[1])).results[0].status_name == "ok"


@pytest.mark.parametrize("verdict", [VERDICT_RELEASE, VERDICT_REFUSE])
async def test_staff_reversal_takes_from_all_accounts_of_a_frozen_person_or_from_none(saver, verdict):
    bank = saver.bank
    saver.freeze()
    before_minor = bank.town.available(bank.me.account)
    assert await saver.reverse(90_000) == "reversal_is_reserved"
    assert (saver.available(), (await saver.listed())["payment"]) == ([0, 0, 10_000], 90_000)
    (shown,) = (await bank.call("ListReversals", CARE)).reversals
    assert (shown.amount_minor, shown.payer_amount_minor, shown.receiver.balance_minor) == (90_000, 90_000, 100_000)
    await saver.decide(verdict)
    if verdict == VERDICT_REFUSE:
        assert (saver.available(), bank.town.available(bank.me.account)) == ([20_000, 30_000, 50_000], before_minor)
        return
    assert bank.town.available(bank.me.account) == before_minor + 90_000
    lines = [await saver.newest_line(one) for one in (bank.me.account, *saver.accounts)]
    assert [one.in_minor - one.out_minor for one in lines] == [90_000, -20_000, -30_000, -40_000]
    assert not any(one.fee_minor for one in lines)
    assert await saver.reverse(10_001) == "reversals_exceed_original"


async def test_debt_is_not_repaid_with_recovered_money(saver):
    assert (await saver.lending.pay(saver.party, 70_000)).borrowed_minor == 50_000
    owed_minor = (await saver.listed())["overdraft"]
    assert await saver.reverse(80_001) == "receiver_has_not_the_money"
    assert await saver.reverse() == "reversal_is_reserved"
    await saver.lending.collect()
    await saver.decide()
    await saver.lending.collect()
    assert await saver.listed() == {"wallet": 0, "savings": 0, "locked_savings": 0, "overdraft": owed_minor}
    assert (await saver.newest_line(saver.bank.me.account)).in_minor == 80_000 > owed_minor > 50_000


async def test_receiver_agrees_to_a_reversal_from_savings_and_sees_the_wallets_balance(saver):
    bank = saver.bank
    await saver.move("SAVE", 20_000)
    await saver.reverse()
    bank.town.fund([(saver.party.account, 700)])
    (waiting,) = (await bank.call("ListWaiting", msisdn=saver.party.phone, currency="KES")).reversals
    returns = PaymentReturns(saver.lending.view)
    (asked,) = returns.of_customer("KES", saver.party.phone)
    assert (asked.is_asked, asked.amount_minor) == (True, 100_000)
    outcome = await saver.lending.make(saver.payment("REVERSAL", 0, original_payment_id=waiting.payment_id))
    assert (outcome.status_name, outcome.amount_minor, outcome.payer_available_minor) == ("ok", 100_000, 700)
    assert returns.numbered("KES", saver.party.phone, asked.number) == waiting.payment_id
    ended = bank.feed.read(outcome.position, 0, outcome.position, payments=True, transfers=False).events[-1].payment
    assert (ended.payer_available_minor, ended.payee_amount_minor) == (700, 100_000)
    assert _answer_of(outcome, None).receipt == asked.receipt
    assert re.match(f"{asked.receipt} Confirmed.* Ksh1,000.00 came from savings.* Ksh7.00", saver.texts()[-1])
    assert re.fullmatch(r"(-500.00 .*, from savings\n){2}\+7.00 Kibubu", saver.mini_statement(3))


async def test_legal_freeze_stops_the_approval_of_money_that_was_reserved_in_savings(saver):
    await saver.move("SAVE", 20_000)
    await saver.reverse(10_000)
    await saver.hold(10_000)
    proposal_id = await saver.propose_end(pays_out=True)
    await saver.call("SetLegalFreeze", AMINA, is_frozen=True)
    for approval in (saver.decide(), saver.bank.second(proposal_id)):
        with pytest.raises(AbortedError, match="frozen"):
            await approval


@pytest.mark.parametrize("pays_out", [False, True])
async def test_court_hold_lasts_until_two_people_end_it(saver, pays_out):
    bank, request_id = saver.bank, saver.bank.new_id()
    saver.freeze()
    assert [await saver.hold(60_000, request_id=request_id), await saver.hold(60_000, " hc  12/2027")] == [60_000] * 2
    assert await saver.hold(500_000, "Second") == 40_000
    leg = court_holds_of(saver.lending.view, saver.party.account)["SECOND"][0].record
    void = {"id": bank.new_id(), "pending_id": (int(leg["id_hi"]) << 64 | int(leg["id_lo"])).to_bytes(16)}
    await bank.call("CreateTransfers", AMINA, transfers=[void | {"flags": TransferFlag.VOID}])
    bank.wait(400 * DAY_S)
    first, other = await saver.propose_end(pays_out=pays_out), await saver.propose_end(pays_out=not pays_out)
    assert saver.available() == [0, 0, 0]
    assert (await bank.second(first)).outcome == "ok"
    events = bank.feed.read(1, 0, bank.store.applied_position, payments=False, transfers=False, notices=True).events
    debits = [one.manual_debit for one in events if one.manual_debit.payer_account == saver.party.account]
    assert [(one.payment.amount_minor, one.payer_available_minor) for one in debits] == [(60_000, 0)] * pays_out
    assert ("Ksh400.00 came from savings. Balance Ksh0.00." in saver.texts()[-1]) == pays_out
    with pytest.raises(AbortedError, match="already ended"):
        await bank.second(other)
    assert await saver.hold(60_000, request_id=request_id) == 0
    assert saver.available() == ([0, 0, 0] if pays_out else [20_000, 30_000, 10_000])
    assert bank.town.balance(bank.store.account_by_handle(404, "system", "KES/court-orders")) == 60_000 * pays_out


async def test_lock_of_a_frozen_person_ends_with_interest_but_keeps_the_held_part(saver):
    await saver.hold(60_000)
    saver.freeze()
    await saver.pass_days(12)
    listed = await saver.listed()
    assert (listed["locked_savings"], listed["court_hold"]) == (10_000, 60_000)
    assert listed["savings"] > 70_000
    notices = NOTICE.version(saver.bank.store, saver.party.account)
    await saver.pass_days(2)
    assert NOTICE.version(saver.bank.store, saver.party.account) == notices


async def test_proposed_raw_reversal_cannot_be_approved_during_a_legal_freeze(saver):
    saver.bank.ask_for_two('transfers = ["other"]')
    proposed = await saver.bank.debit(debit_account=saver.accounts[1], code=TransferCode.REVERSAL)
    await saver.call("SetLegalFreeze", AMINA, is_frozen=True)
    with pytest.raises(AbortedError, match="frozen"):
        await saver.bank.second(proposed.proposal_id)


async def test_phone_shows_a_borrowed_payment_held_savings_and_no_credit_during_a_freeze(saver):
    view, wallet = saver.lending.view, saver.party.account
    await saver.lending.pay(saver.party, 70_000)
    assert [one.amount_minor for one in recent_payments(view, wallet, 2, with_reserved=True)] == [-70_000, 50_000]
    assert not quote_of(view, Payment(**saver.payment("WITHDRAW_SAVINGS", 30_000))).HasField("earlier")
    await saver.hold(40_000)
    assert saver.mini_statement(1) == "-300.00 Court order, from savings (on hold)"
    savings = (await saver.call("GetSavings")).savings
    assert (savings.reserved_minor, savings.locked_reserved_minor) == (30_000, 10_000)
    saver.freeze()
    assert (await saver.lending.of(saver.party)).available_minor == 0
    (exported,) = (await saver.bank.call("ExportCustomer", AMINA, person={"account_number": wallet})).accounts
    assert exported.overdraft.available_minor > 0


async def test_bad_court_hold_changes_nothing(saver):
    position = saver.bank.store.applied_position
    usual = {
        "request_id": saver.bank.new_id(),
        "account_number": saver.party.account,
        "reference": "A",
        "amount_minor": 1,
    }
    for field, values in {
        "reference": ("", " ", "é" * 17, "a\0"), "amount_minor": (0, -1), "request_id": (b"1",),
        "account_number": (0, 1, saver.accounts[1], 2**64 - 1),
    }.items():  # fmt: skip
        for value in values:
            with pytest.raises(AbortedError, match=f"{field}: "):
                await saver.bank.call("PlaceCourtHold", CARE, **usual | {field: value})
    with pytest.raises(AbortedError, match="no court hold"):
        await saver.propose_end()
    assert saver.bank.store.applied_position == position


async def test_cap_counts_savings_and_lock_together_on_both_paths(saver):
    savers = [await Saver.begin(saver.lending) for _ in range(FAST_PATH_FROM)]
    put_terms(saver.bank.node, document().replace(b"900_000_000", b"90_000"))
    for minor, status in (10_001, "payee_balance_limit_exceeded"), (10_000, "ok"):
        payments = [{"payment": one.payment("SAVE", minor), "pin": PIN} for one in savers]
        items = (await saver.bank.call("MakePayments", payments=payments)).items
        assert {await saver.move("LOCK_SAVINGS", minor), *(one.outcome.status_name for one in items)} == {status}


async def test_every_exported_account_has_a_statement(saver):
    await saver.lending.pay(saver.party, 70_000)
    (exported,) = (
        await saver.bank.call("ExportCustomer", AMINA, person={"account_number": saver.party.account})
    ).accounts
    assert [one.kind for one in exported.holdings] == [HOLDING_KIND_FUNDS] * 3 + [HOLDING_KIND_DEBT]
    balances_minor = [(await saver.newest_line(one)).balance_minor for one in exported.sub_accounts]
    assert balances_minor == [one.amount_minor for one in exported.holdings[1:]]
    page = await saver.bank.call("GetCustomerStatement", CARE, account_number=saver.accounts[1])
    assert page.owner_name == exported.name != ""


async def test_freeze_covers_the_persons_other_wallet_but_not_a_stranger_who_typed_the_id(saver):
    bank, states = saver.bank, CustomerStates(saver.lending.view)
    wallets = saver.party.account, bank.me.account, bank.friend.account
    for wallet, seen_by in zip(wallets, ("amina", "amina", ""), strict=True):
        one = Customer(
            bank.new_id(), "", "A B", Identity("national_id", "12345678", "1990-12-31"), 1, 1, operator=seen_by
        )
        bank.town.commands([CUSTOMER.command(wallet, one), states.with_claim("KES", one, wallet)])

    def frozen():
        return [freeze_of(bank.store, one) is not None for one in wallets]

    assert (await saver.call("ListHoldings")).holdings[-1].account_number == bank.me.account
    await saver.update(change_flags={"add": AccountFlag.FROZEN})
    proposed = await saver.update(CARE, change_flags={"remove": AccountFlag.FROZEN})
    assert frozen() == [True, True, False]
    assert "Same person" in [one.name for one in (await bank.second(proposed.proposal_id)).facts]
    assert not any(frozen())
    await bank.call("SetLegalFreeze", AMINA, account_number=bank.me.account, is_frozen=True)
    for change in ("add", "remove"):
        await saver.update(CARE, change_flags={change: AccountFlag.FROZEN})
    assert frozen() == [False, True, False]


async def raw_end(bank, pending_id, flag, end_id=None):
    end = {"id": end_id or bank.new_id(), "pending_id": pending_id, "flags": flag, "code": 1_001}
    return (await bank.call("CreateTransfers", AMINA, transfers=[end])).results[0].status_name


async def test_loser_of_two_simultaneous_number_changes_keeps_the_old_number(saver):
    bank, wallets = saver.bank, (saver.party.account, saver.bank.friend.account)
    proposed = [
        await bank.call("ProposeNumberChange", AMINA, request_id=bank.new_id(), account_number=one, msisdn="0799000077")
        for one in wallets
    ]
    await asyncio.gather(*(bank.second(one.proposal_id) for one in proposed), return_exceptions=True)
    numbers = [bank.leader.view.parties.handle_of(one, "msisdn") for one in wallets]
    assert (all(numbers), numbers.count("254799000077")) == (True, 1)


async def test_number_change_waits_for_one_of_the_same_wallet_whose_approver_has_given_up(saver):
    bank, proposals = saver.bank, [await saver.propose_number(one) for one in ("0799000077", "0799000078")]
    with pytest.raises(AbortedError, match="does not match the proposal as it is now"):
        await bank.node.after_one_given_up(*map(bank.second, proposals))
    assert not bank.store.account_by_handle(404, "msisdn", "254799000078")


async def test_court_hold_counts_an_earlier_one_whose_caller_has_given_up(saver):
    assert await saver.hold(100) == 100
    assert await saver.bank.node.after_one_given_up(saver.hold(500), saver.hold(500)) == 500


async def test_raw_reservation_can_be_voided_but_not_posted_during_a_legal_freeze(saver):
    bank = saver.bank
    posted, post_id, *waiting = (bank.new_id() for _ in range(5))
    for number, account in zip((posted, *waiting), (saver.party.account, *saver.accounts), strict=True):
        await bank.debit(id=number, debit_account=account, flags=TransferFlag.PENDING)
    await raw_end(bank, posted, TransferFlag.POST, post_id)
    await saver.call("SetLegalFreeze", AMINA, is_frozen=True)
    assert await raw_end(bank, posted, TransferFlag.POST, post_id) == "ok"
    for flag, status in (TransferFlag.POST, "debit_account_frozen"), (TransferFlag.VOID, "ok"):
        assert [await raw_end(bank, one, flag) for one in waiting] == [status] * 3


async def test_reservation_of_an_earlier_release_with_code_48_is_no_court_hold(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(ruleset, "NEWEST", ruleset.SAFEGUARDS)
        bank = Bank(tmp_path)
    old = bank.transfer(code=48, flags=TransferFlag.PENDING)
    await bank.leader.admission.submit(transfers=pack_transfers([old]))
    bank.town.document(ruleset.KIND, ruleset.KEY, b"5")
    assert not court_holds_of(bank.leader.view, bank.me.account)
    assert await raw_end(bank, old.id, TransferFlag.VOID) == "ok"
    bank.close()


async def test_new_number_keeps_the_holdings_and_counts_as_a_sim_swap(saver):
    bank, before = saver.bank, await saver.listed()
    for msisdn in ("", "x", "+256772000001", bank.me.phone, saver.party.phone):
        with pytest.raises(AbortedError, match="msisdn: "):
            await saver.propose_number(msisdn)
    first, outdated = [await saver.propose_number(one) for one in ("0799 000 077", "0799000078")]
    assert (await bank.second(first)).outcome == "ok"
    for phone in (saver.party.phone, "254799000077"):
        assert sum("phone number of your Kibubu account was changed" in one for one in saver.texts(phone)) == 1
    with pytest.raises(AbortedError, match="changed meanwhile"):
        await bank.second(outdated)
    assert (await saver.listed(), await saver.move("SAVE", 1)) == (before, "payer_not_found")
    assert (await bank.call("LookupAccounts", CARE, account_numbers=saver.accounts)).accounts[0].sim_swap_time_ns
    await saver.reverse()
    assert (await bank.call("ListReversals", CARE)).reversals[0].receiver.handle == "254799000077"


async def test_move_of_savings_duplicates_only_one_in_the_same_direction(saver):
    payments = (saver.payment("WITHDRAW_SAVINGS", 10_000, refuse_repeat=True) for _ in range(2))
    saver.bank.wait(3_600)
    await saver.move("SAVE", 10_000)
    assert quote_of(saver.lending.view, Payment(**saver.payment("SAVE", 10_000))).HasField("earlier")
    assert [(await saver.lending.make(one)).status_name for one in payments] == ["ok", "same_payment_was_just_made"]
    assert quote_of(saver.lending.view, Payment(**saver.payment("WITHDRAW_SAVINGS", 10_000))).HasField("earlier")


async def test_no_return_is_offered_to_a_closed_account(saver):
    bank, returns = saver.bank, PaymentReturns(saver.lending.view)
    assert returns.of_customer("KES", saver.party.phone, with_received=True)
    await bank.debit(amount_minor=bank.town.available(bank.me.account))
    await saver.update(account_number=bank.me.account, change_flags={"add": AccountFlag.CLOSED})
    assert not returns.of_customer("KES", saver.party.phone, with_received=True)
