"""Takes the soak's customers through the products that its other traffic omits, and checks each step's money.

Each call is retried until it is answered. A step that is lost or applied twice leaves a wrong wallet balance or debt.
Interest is not checked.
"""

from __future__ import annotations

import asyncio
import threading
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from kibubu.business.v1 import accounts_pb2, operations_pb2
from kibubu.compliance.v1 import compliance_pb2
from kibubu.config.v1 import config_pb2
from kibubu.consents.v1 import consents_pb2
from kibubu.customers.v1 import customers_pb2
from kibubu.fraud_reports.v1 import fraud_reports_pb2
from kibubu.holdings.v1 import holdings_pb2
from kibubu.overdraft.v1 import overdraft_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.qr.v1 import qr_pb2
from kibubu.savings.v1 import savings_pb2
from kibubu.staff.v1 import staff_pb2

from cluster.chaos.cluster_under_test import RECOVERY_WAIT_S
from cluster.chaos.history import Activity
from cluster.chaos.observe import read_accounts
from cluster.harness.customers import create_alike, customer
from cluster.harness.probes import wait_for
from cluster.setup import sandbox
from cluster.setup.demo import DEMO_PIN
from cluster.setup.initial_data import look_up, put_first
from kibubu_client import KibubuError
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import API, CURRENCY, EDGE, OPERATOR, Layout
from kibubu_shared.admin.vocabulary import AccountKind

SAVERS, BORROWERS = [f"254748{number:06}" for number in range(1, 21)], ["254749000001", "254749000002"]
AGENT, TILL, APPROVER = "29001", "290001", "soak-approver"
OPENING_MINOR, AMOUNT_MINOR = 10_000_000, 1_000  # The demo charges no fee for this amount.
BORROWED_MINOR, ACCESS_FEE_MINOR, DAILY_FEE_MINOR = 160_000, 1_600, 2_400  # from cluster/samples/overdraft.toml
THINK_S = 0.5
_CREDENTIAL = {"key_id": sandbox.KEY_ID, "secret": sandbox.SECRET}
_PRICE = {"amount_minor": AMOUNT_MINOR, "currency": CURRENCY}
# This enables only fraud reports, because the checker of the other traffic has no model of the other controls.
_PROTECTION = (
    f'currency = "{CURRENCY}"\neffective = 2020-01-01T00:00:00Z\nwait_h = 0\ncooling_days = 0\nreporters_min = 0\n'
    "id_check_risk_minor = 0\nid_check_from_minor = 0\nwarns_of_scams = false\n"
)


class WrongResultError(Exception):
    """A journey did not end as it must."""


@dataclass(slots=True)
class Holder:
    """An account, with the available money that it must have."""

    phone: str
    account: int
    available_minor: int
    borrowed_day: int = 0

    @property
    def party(self) -> dict[str, str]:
        return {"kind": "msisdn", "number": self.phone}

    def signed(self) -> dict[str, Any]:
        return {"request_id": new_id(), "msisdn": self.phone, "currency": CURRENCY, "pin": DEMO_PIN}


class ProductJourneys(Activity):
    """Runs one journey at a time, once `day` is set. Hold `same_day` while changing the clock and `day`."""

    def __init__(self, layout: Layout, caller: Caller) -> None:
        super().__init__()

        def create(phones: list[str], minor: int, **fields: Any) -> list[Holder]:
            numbers = create_alike(caller, replace(customer("Journey", minor), **fields), phones)
            return [Holder(phone, account, minor) for phone, account in numbers.items()]

        identities = [(OPERATOR, OPERATOR), (OPERATOR, APPROVER), (EDGE, EDGE), (API, API)]
        ensure_certificates(layout.certificates, [(OPERATOR, APPROVER)])
        self._callers = {
            name: Caller(layout.api_addresses, tls_paths(layout.certificates, role, name), deadline_s=RECOVERY_WAIT_S)
            for role, name in identities
        }
        self._savers, self._borrowers = create(SAVERS, OPENING_MINOR), create(BORROWERS, 0)
        (self._agent,) = create([AGENT], 0, key="agent", kind=AccountKind.AGENT)
        create([TILL], 0, key="till", kind=AccountKind.TILL)
        limits = [{"msisdn": one, "limit_minor": 2 * BORROWED_MINOR} for one in BORROWERS]
        self._ask(OPERATOR, overdraft_pb2.SetOverdraftLimitsRequest, currency=CURRENCY, limits=limits)
        put_first(caller, "protection", _PROTECTION.encode())
        self.same_day, self.day, self._round = threading.Lock(), 0, 0
        self.done: Counter[str] = Counter()
        self.problems: list[str] = []

    async def run(self) -> None:
        """Run whole rounds until stopped. A wrong result ends the journeys, because later balances depend on it."""
        journeys = {
            "savings": self._save, "overdrafts": self._borrow, "mandates": self._collect, "QR codes": self._scan,
            "presented bills": self._pay_bill, "fraud reports": self._report, "court holds": self._hold,
            "legal freezes": self._freeze, "registrations": self._register, "float movements": self._move_float,
        }  # fmt: skip
        while not self.day and not self._stopping.is_set():
            await self.pause(THINK_S)
        try:
            while not self._stopping.is_set():
                for name, journey in journeys.items():
                    await asyncio.to_thread(self._take, journey)
                    self.done[name] += 1
                    await self.pause(THINK_S)
                name = "all balances"
                await asyncio.to_thread(self._check_balances)
                self._round += 1
        except (KibubuError, WrongResultError) as error:
            self.problems.append(f"{name}, round {self._round}: {error}")
        finally:
            for caller in self._callers.values():
                caller.close()

    def _take(self, journey: Callable[[Holder], None]) -> None:
        holders = self._borrowers if journey == self._borrow else self._savers
        with self.same_day:
            journey(holders[self._round % len(holders)])

    def _ask(self, who: str, request: Callable[..., Any], **fields: Any) -> Any:
        self._last_response = ask_leader(self._callers[who], request(**fields))
        return self._last_response

    def _expect(self, what: str, read: Callable[[], object], wanted: object) -> None:
        response = " ".join(str(self._last_response).split())
        if not wait_for(lambda: read() == wanted, RECOVERY_WAIT_S):
            raise WrongResultError(f"{what} is {read()} instead of {wanted}, after the response: {response}")

    def _expect_change(self, one: Holder, minor: int) -> None:
        def available_minor() -> int:
            (found,) = read_accounts(self._callers[OPERATOR], [one.account])
            return found.available_minor

        one.available_minor += minor
        self._expect(f"the available money of {one.phone}", available_minor, one.available_minor)

    def _check_balances(self) -> None:
        """Find a step that was repeated after its own check."""
        for one in (*self._savers, *self._borrowers, self._agent):
            self._expect_change(one, 0)

    def _pay(self, payer_msisdn: str, kind: str, **fields: Any) -> bytes:
        payment_id = new_id()
        payment = {"payment_id": payment_id, "kind": f"PAYMENT_KIND_{kind}", "payer_msisdn": payer_msisdn}
        self._ask(EDGE, payments_pb2.MakePaymentRequest, payment=payment | _PRICE | fields, pin=DEMO_PIN)
        return payment_id

    def _submit(self, **order: Any) -> bytes:
        """Submit an order of the sandbox's business, and return its operation's ID."""
        submissions = [{"credential": _CREDENTIAL, "idempotency_key": new_id().hex(), "order": order}]

        def operation_id() -> bytes:
            (answer,) = self._ask(API, operations_pb2.SubmitOperationsRequest, submissions=submissions).answers
            return bytes(answer.operation.operation_id)

        if not (found := wait_for(operation_id, RECOVERY_WAIT_S)):
            raise WrongResultError(f"an order was refused: {self._last_response}")
        return found

    def _approve(self, proposal_id: str) -> None:
        digest = self._ask(APPROVER, config_pb2.GetProposalRequest, proposal_id=proposal_id).proposal.digest
        self._ask(APPROVER, config_pb2.DecideProposalRequest, proposal_id=proposal_id, digest=digest, approve=True)

    def _save(self, one: Holder) -> None:
        """Leave some savings and a lock behind, for the daily runs."""
        self._ask(EDGE, savings_pb2.ManageSavingsRequest, action="SAVINGS_ACTION_OPEN", **one.signed())
        if self._round < len(SAVERS):
            lock = {"action": "SAVINGS_ACTION_START_LOCK", "lock_days": 30, "target_minor": OPENING_MINOR}
            self._ask(EDGE, savings_pb2.ManageSavingsRequest, **lock, **one.signed())
            self._pay(one.phone, "LOCK_SAVINGS", amount_minor=OPENING_MINOR // 10)
            self._expect_change(one, -OPENING_MINOR // 10)
        for kind, minor in (("SAVE", -2 * AMOUNT_MINOR), ("WITHDRAW_SAVINGS", AMOUNT_MINOR)):
            self._pay(one.phone, kind, amount_minor=abs(minor))
            self._expect_change(one, minor)

    def _borrow(self, one: Holder) -> None:
        """Repay the last debt with its daily fees, and borrow again."""

        def owed_minor() -> object:
            found = self._ask(OPERATOR, overdraft_pb2.GetOverdraftRequest, account_number=one.account)
            return found.overdraft.owed_minor

        what, new_debt_minor = f"the debt of {one.phone}", BORROWED_MINOR + ACCESS_FEE_MINOR
        if one.borrowed_day:
            debt_minor = new_debt_minor + (self.day - one.borrowed_day) * DAILY_FEE_MINOR
            self._expect(what, owed_minor, debt_minor)
            self._submit(pay=_PRICE | {"payee": one.party, "amount_minor": debt_minor})
            self._expect(what, owed_minor, 0)
            self.done["debts repaid after a night" if self.day > one.borrowed_day else "debts repaid that day"] += 1
        else:
            self._ask(EDGE, overdraft_pb2.ManageOverdraftRequest, action="ACTION_OPT_IN", **one.signed())
        most = {"borrow_max_minor": BORROWED_MINOR, "borrow_fee_max_minor": ACCESS_FEE_MINOR}
        self._pay(one.phone, "PAY_TILL", payee=TILL, amount_minor=BORROWED_MINOR, **most)
        self._expect(what, owed_minor, new_debt_minor)
        self._expect_change(one, 0)
        one.borrowed_day = self.day

    def _collect(self, one: Holder) -> None:
        own, terms = {"msisdn": one.phone, "currency": CURRENCY}, {"amount_max_minor": AMOUNT_MINOR}
        asked = {"kind": "CONSENT_KIND_MANDATE", "account": one.party, "currency": CURRENCY, "terms": terms}
        consent_id = self._submit(ask_consent=asked).hex()
        listed = self._ask(EDGE, consents_pb2.ListPhoneConsentsRequest, **own).consents
        for consent in listed:
            self._ask(EDGE, consents_pb2.ApproveConsentRequest, number=consent.number, **one.signed())
        self._submit(pay=_PRICE | {"consent_id": consent_id, "reference": "soak"})
        self._expect_change(one, -AMOUNT_MINOR)
        for consent in listed:
            self._ask(EDGE, consents_pb2.EndConsentRequest, number=consent.number, **own)

    def _scan(self, one: Holder) -> None:
        made = self._ask(API, qr_pb2.GetQrCodeRequest, credential=_CREDENTIAL, reference=f"QR{self._round}", **_PRICE)
        pay = {"payer": one.party, "payee": {"kind": "qr_code", "number": made.code}, "currency": CURRENCY}
        self._pay(one.phone, "PAY_REQUEST", original_payment_id=self._submit(pay=pay))
        self._expect_change(one, -AMOUNT_MINOR)

    def _pay_bill(self, one: Holder) -> None:
        def paid_minor() -> list[int]:
            found = self._ask(API, accounts_pb2.ListBillsRequest, credential=_CREDENTIAL, reference=reference)
            return [bill.paid_minor for bill in found.bills]

        reference = f"BILL{self._round}"
        self._submit(present_bill=_PRICE | {"customer": one.party, "reference": reference})
        self._expect(f"the paid part of {reference}", paid_minor, [0])
        self._pay(one.phone, "PAY_BILL", payee=sandbox.PAYBILL, reference=reference)
        self._expect_change(one, -AMOUNT_MINOR)
        self._expect(f"the paid part of {reference}", paid_minor, [AMOUNT_MINOR])

    def _report(self, one: Holder) -> None:
        """Report a send as a scam, and have staff return it."""
        recipient = self._savers[self._savers.index(one) - 1]
        payment_id = self._pay(one.phone, "SEND_MONEY", payee=recipient.phone)
        self._expect_change(one, -AMOUNT_MINOR)
        report = {"kind": "FRAUD_KIND_SCAM", "account_number": one.account, "payment_id": payment_id}
        number = self._ask(OPERATOR, fraud_reports_pb2.ReportFraudRequest, request_id=new_id(), **report).number
        self._expect_change(recipient, 0)
        upheld = {"number": number, "state": "REPORT_STATE_UPHELD"}
        self._ask(OPERATOR, fraud_reports_pb2.DecideFraudReportRequest, request_id=new_id(), **upheld)
        payout = self._ask(OPERATOR, fraud_reports_pb2.ProposeFraudPayoutRequest, request_id=new_id(), number=number)
        self._approve(payout.proposal_id)
        self._expect_change(one, AMOUNT_MINOR)

    def _hold(self, one: Holder) -> None:
        hold = {"account_number": one.account, "reference": f"HC {self._round}"}
        self._ask(OPERATOR, holdings_pb2.PlaceCourtHoldRequest, request_id=new_id(), amount_minor=AMOUNT_MINOR, **hold)
        self._expect_change(one, -AMOUNT_MINOR)
        release = self._ask(OPERATOR, holdings_pb2.ProposeCourtHoldEndRequest, request_id=new_id(), **hold)
        self._approve(release.proposal_id)
        self._expect_change(one, AMOUNT_MINOR)

    def _freeze(self, one: Holder) -> None:
        for is_frozen in (True, False):
            self._ask(OPERATOR, compliance_pb2.SetLegalFreezeRequest, account_number=one.account, is_frozen=is_frozen)
            self._pay(one.phone, "PAY_TILL", payee=TILL)
            self._expect_change(one, 0 if is_frozen else -AMOUNT_MINOR)

    def _register(self, friend: Holder) -> None:
        phone = f"254744{self._round:06}"
        own = {"msisdn": phone, "currency": CURRENCY}
        person = {"name": "New Holder", "identity": {"id_number": phone[-8:], "birth_date": "1990-12-31"}}
        if permit := self._ask(EDGE, customers_pb2.RegisterRequest, request_id=new_id(), **person, **own).permit:
            self._ask(EDGE, customers_pb2.SetPinRequest, request_id=new_id(), permit=permit, new_pin=DEMO_PIN, **own)
        self._pay(friend.phone, "SEND_MONEY", payee=phone)
        self._expect_change(friend, -AMOUNT_MINOR)
        (wallet,) = look_up(self._callers[OPERATOR], [("msisdn", phone)])
        self._expect_change(Holder(phone, wallet.account_number, 0), AMOUNT_MINOR)

    def _move_float(self, _: Holder) -> None:
        line = {"account_number": self._agent.account, "amount_minor": AMOUNT_MINOR, "reference": f"FT{self._round:06}"}
        self._approve(self._ask(OPERATOR, staff_pb2.MoveFloatRequest, transfer_id=new_id(), **line).proposal_id)
        self._expect_change(self._agent, AMOUNT_MINOR)
