"""A phone, a gateway that sends all inputs each time, and a small ledger of known people: the menu as a person meets
it, without network."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from hashlib import sha256

from kibubu.customers.v1.customers_pb2 import CheckPinRequest, SetPinRequest
from kibubu.payments.v1.payments_pb2 import BlockAccountRequest, ChangePinRequest, RecentPayment, RequestPaymentRequest
from msgspec.structs import replace

from kibubu_client.currencies import CURRENCIES
from node.ledger.statuses import PaymentKind
from node.storage.tariff_files import load_tariffs
from ussd_edge.catalogues import load_words
from ussd_edge.gateways import GATEWAYS
from ussd_edge.menu import texts
from ussd_edge.menu.answers import CHALLENGED, STOPPABLE, WAS_STOPPED, Answer, ListItem, Offer, Profile
from ussd_edge.menu.asks import (
    Ask,
    AskAnswerChallenge,
    AskBalance,
    AskCall,
    AskDeclineRequest,
    AskDigest,
    Asking,
    AskOffer,
    AskOfHint,
    AskOfMemory,
    AskPay,
    AskPaymentRequests,
    AskPaymentState,
    AskQuote,
    AskReturnable,
    AskStop,
    AskStopNumbered,
    AskStoppable,
    Result,
)
from ussd_edge.menu.marks import Input, InputResult
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.menu.paging import Screen
from ussd_edge.menu.session import run_menu
from ussd_edge.menu.state import Phone
from ussd_edge.menu.words import Words
from ussd_edge.septets import SCREEN_SEPTETS_MAX

OWN_NUMBER = "254712000001"
PIN = "2468"
STOPPABLE_ONE = "0712000004"  # what is sent there may be stopped for 15 s
RECEIPT = "UK55F7AQHX"
ASKED_ABOUT = "0712000005"  # paying this number is asked about first
OVER_DAY_MINOR = 19_999_900  # just as much is more than OWN_NUMBER can still pay today
KES = CURRENCIES["KES"]
ENGLISH = Words(KES, texts.ENGLISH)
CARE = "234"
PLAIN = Profile()  # of a ledger that does not say whose phone it is
CUSTOMER = Profile(is_known=True, is_agent=False, is_business=False)
_KENYA = load_tariffs().dated[0]
_NAMES = {
    (Kind.SEND_MONEY, "0712000002"): "Otieno",
    (Kind.SEND_MONEY, "254712000002"): "Otieno",
    (Kind.SEND_MONEY, ASKED_ABOUT): "Chebet",
    (Kind.SEND_MONEY, STOPPABLE_ONE): "JANE W.",
    (Kind.PAY_TILL, "123456"): "Mama Mboga",
    (Kind.PAY_BILL, "888880"): "Kibubu Power",
    (Kind.BUY_AIRTIME, "0712000003"): "254712000003",
    (Kind.BUY_AIRTIME, OWN_NUMBER): OWN_NUMBER,
    (Kind.CASH_OUT, "20001"): "Duka la Juma",
    (Kind.CASH_IN, "0712000002"): "Otieno",
    (Kind.AGENT_FLOAT, "20002"): "Kioski cha Amina",
    (Kind.MERCHANT_PAYOUT, "0712000002"): "Otieno",
    (Kind.SEND_TO_UNREGISTERED, "0712000009"): "254712000009",
    (Kind.REMITTANCE, "256772000001"): "Nakato",
    (Kind.REMITTANCE, "255754000001"): "Neema Mwakasege",
}
_SHILLINGS = {"UGX": ("28.45", 2_845), "TZS": ("18.2", 182_000)}  # what 100.00 of Kenya's are, in minor units
_QUOTED_AT_NS = 1_795_600_000_000_000_000


class SmallLedger:
    """Answers as the real one does; the same step is the same payment and the same try."""

    def __init__(self) -> None:
        self.balance_minor = 1_000_000
        self.wrong_tries = 0
        self.question = 1
        self.left_s = 15  # of the time to stop what was sent to JANE; 0 = it was posted
        self._known: dict[str, Answer] = {}
        self._promised: dict[tuple[int, Order], Answer] = {}

    def __call__(self, ask: Ask) -> Answer:
        if isinstance(ask, AskQuote):
            return self._promise(ask.order, ask.screen) if ask.order.to_currency else self._quote(ask.order)
        if isinstance(ask, AskPaymentRequests):
            return Answer("ok", waiting=(ListItem(7, "Mama Mboga", 40_000), ListItem(5, "Kibubu Power", 120_000)))
        if isinstance(ask, AskReturnable):
            return Answer(
                "ok",
                waiting=(
                    ListItem(417, "JANE W.", 50_000, time_ns=_QUOTED_AT_NS),
                    ListItem(532, "Otieno", 30_000, is_requested=True),
                ),
            )
        if isinstance(ask, AskDeclineRequest):
            return Answer("ok" if ask.request in (5, 7) else "request_not_found")
        if isinstance(ask, AskCall):
            return self._call(ask)
        if isinstance(ask, AskAnswerChallenge):
            return self._now(self._answered(ask))
        if isinstance(ask, AskPaymentState | AskStop | AskStoppable | AskStopNumbered):
            return self._stop(ask)
        if isinstance(ask, AskPay):
            return self._now(self._once(f"{ask.step} {ask.order!r}", lambda: self._decide(ask)))
        if not isinstance(ask, AskBalance):
            return Answer("not_applied")
        return self._once(f"{ask.step} balance", lambda: self._decide(ask))

    def _call(self, ask: AskCall) -> Answer:
        match ask.request:
            case ChangePinRequest() | BlockAccountRequest():
                answer = Answer("ok")
            case CheckPinRequest():
                answer = Answer("ok", permit="permit")
            case RequestPaymentRequest(payer_msisdn=payer):
                answer = Answer("ok" if payer == "0712000002" else "payer_not_found")
            case SetPinRequest(new_pin=new_pin):
                return Answer("new_pin_too_easy" if new_pin == "1111" else "ok")
            case _:
                return Answer("not_applied")
        return self._once(f"{ask.step} {ask.purpose}", lambda: self._try_pin(ask.request.pin) or answer)

    def _now(self, told: Answer) -> Answer:
        """What the ledger says of a payment by now."""
        if told.status != STOPPABLE:
            return told
        return replace(told, status=STOPPABLE if self.left_s else "ok", left_s=self.left_s)

    def _stop(self, ask: AskPaymentState | AskStop | AskStoppable | AskStopNumbered) -> Answer:
        waits = [key for key, told in self._known.items() if told.status == STOPPABLE and self.left_s]
        if isinstance(ask, AskStoppable):
            return Answer("ok", waiting=tuple(ListItem(471, "JANE W.", 50_000) for _ in waits))
        if isinstance(ask, AskStopNumbered):
            key = waits[0] if waits and ask.number == 471 else ""
        else:
            key = f"{ask.step} {ask.order!r}"
        told = self._known.get(key, Answer("original_not_found"))
        if isinstance(ask, AskPaymentState):
            return self._now(told)
        if told.status == STOPPABLE and not self.left_s:
            return Answer("too_late_to_stop")
        if told.status == STOPPABLE:
            self.balance_minor = 1_000_000
            told = self._known[key] = replace(told, status=WAS_STOPPED, balance_minor=1_000_000)
        return replace(told, status="ok") if told.status == WAS_STOPPED else told

    def _answered(self, ask: AskAnswerChallenge) -> Answer:
        """The first answer is what the payment ends with, whoever asks again and how."""
        pay = f"{ask.step} {ask.order!r}"
        asked = self._known.get(pay, Answer("question_not_asked"))
        if asked.status == CHALLENGED:
            statuses = {"1": "refused_by_fraud_check", "9": "held_for_review"}
            refused = statuses.get(ask.answer)
            self._known[pay] = Answer(refused) if refused else self._paid(ask.order)
        return self._known.get(pay, asked)

    def _once(self, step: str, decide: Callable[[], Answer]) -> Answer:
        if step not in self._known:
            self._known[step] = decide()
        return self._known[step]

    def _try_pin(self, pin: str) -> Answer | None:
        """None = it is right."""
        if self.wrong_tries >= 3:
            return Answer("pin_locked")
        if pin == PIN:
            return None
        self.wrong_tries += 1
        left = 3 - self.wrong_tries
        return Answer("pin_wrong" if left else "pin_wrong_and_now_locked", tries_left=left)

    def _promise(self, order: Order, screen: int) -> Answer:
        """The same screen promises the same; a later one holds five minutes longer, and a Tanzanian one gives less."""
        known = self._promised.get((screen, order))
        quote = self._quote(order)
        if known is not None or quote.status != "ok":
            return known or quote
        rate, per_hundred = _SHILLINGS[order.to_currency]
        count = len(self._promised)
        self._promised[screen, order] = answer = Answer(
            "ok", quote.payee_name, quote.fee_minor, rate=rate, currency=order.to_currency,
            gets_minor=order.amount_minor * (per_hundred - count) // 10_000,
            until_ns=_QUOTED_AT_NS + (count + 1) * 300_000_000_000,
        )  # fmt: skip
        return answer

    def _is_too_late(self, ask: AskPay) -> bool:
        """For Tanzania, the first that was promised."""
        first = next((screen for screen, order in self._promised if order == ask.order), None)
        return ask.order.to_currency == "TZS" and ask.screen == first

    def _quote(self, order: Order) -> Answer:
        if order.request:
            found = order.request in (5, 7)
            return Answer("ok", "Mama Mboga", amount_minor=40_000) if found else Answer("request_not_found")
        if order.original:
            amount_minor = order.amount_minor or 50_000
            return (
                Answer("ok", "Wanjiku", 0, amount_minor=amount_minor)
                if order.original == RECEIPT
                else Answer("original_not_found")
            )
        if order.amount_minor == OVER_DAY_MINOR:
            return Answer("day_limit_exceeded", limit_minor=50_000_000, left_minor=12_345_600)
        name = _NAMES.get((order.kind, order.payee), "")
        fee = _KENYA.fee(PaymentKind(order.kind), order.amount_minor)
        if not name:
            return Answer("payee_not_found")
        if fee is None:
            nearest_minor = _KENYA.tables[PaymentKind(order.kind)].nearest_minor(order.amount_minor)
            return Answer("amount_outside_tariff", limit_minor=nearest_minor)
        return Answer("ok", payee_name=name, fee_minor=fee.fee_minor)

    def _decide(self, ask: AskPay | AskBalance) -> Answer:
        if isinstance(ask, AskPay) and self._is_too_late(ask):
            return Answer("quote_has_expired")
        wrong = self._try_pin(ask.pin)
        if wrong is not None:
            return wrong
        if isinstance(ask, AskBalance):
            line = RecentPayment(timestamp_ns=_QUOTED_AT_NS, amount_minor=-50_700, other_name="Otieno")
            recent = (line,) if ask.recent else ()
            return Answer("ok", balance_minor=self.balance_minor, available_minor=self.balance_minor, recent=recent)
        if ask.order.payee == ASKED_ABOUT:
            return Answer(CHALLENGED, question=self.question)
        return self._paid(ask.order, self._promised.get((ask.screen, ask.order)))

    def _paid(self, order: Order, promised: Answer | None = None) -> Answer:
        quote = promised or self._quote(order)
        if quote.status != "ok":
            return quote
        if order.kind is Kind.REVERSAL:
            return Answer("reversal_is_reserved")
        total_minor = order.amount_minor + quote.fee_minor
        if total_minor > self.balance_minor:
            return Answer("insufficient_funds", fee_minor=quote.fee_minor, has_minor=self.balance_minor)
        self.balance_minor -= total_minor
        if order.kind is Kind.SEND_TO_UNREGISTERED:
            return Answer(
                "voucher_waits", quote.payee_name, quote.fee_minor, self.balance_minor, self.balance_minor,
                receipt="8Q4ZK1N0WT", secret="012345",
            )  # fmt: skip
        if order.payee == STOPPABLE_ONE:
            return Answer(
                STOPPABLE, quote.payee_name, quote.fee_minor, self.balance_minor, self.balance_minor,
                receipt="8Q4ZK1N0WT", amount_minor=order.amount_minor, stop_s=15, left_s=15,
            )  # fmt: skip
        return Answer(
            "ok",
            quote.payee_name,
            quote.fee_minor,
            self.balance_minor,
            self.balance_minor,
            receipt="8Q4ZK1N0WT",
            amount_minor=quote.amount_minor,
            gets_minor=quote.gets_minor,
        )


class Memory:
    """The edge's, for one session. A screen that a test has skipped counts as a plain one: no list, no refusal."""

    def __init__(self) -> None:
        self._offers: dict[object, Offer] = {}
        self._turns: dict[object, InputResult | None] = {}

    def __call__(self, ask: AskOfMemory) -> Answer:
        if isinstance(ask, AskDigest):
            return Answer("ok", digest=sha256(ask.pin.encode()).hexdigest())
        if isinstance(ask, AskOffer):
            return Answer("ok", offer=self._offers.setdefault((ask.screen, ask.about), ask.to_store or Offer()))
        key = ask.step, ask.typed
        self._turns[key] = ask.to_store or self._turns.get(key)
        return Answer("ok", result=self._turns[key])


def answered(
    asking: Asking[Result], ledger: Callable[[Ask], Answer], memory: Memory | None = None, profile: Profile = PLAIN
) -> Result:
    memory = memory or Memory()
    try:
        ask = next(asking)
        while True:
            if isinstance(ask, AskOfHint):
                ask = asking.send(Answer("ok", profile=profile))
            else:
                ask = asking.send(memory(ask) if isinstance(ask, AskOfMemory) else ledger(ask))
    except StopIteration as stop:
        result: Result = stop.value
        return result


def screen(
    inputs: Sequence[Input],
    ledger: Callable[[Ask], Answer],
    own_number: str = OWN_NUMBER,
    words_of: Mapping[str, Words] | None = None,
    language: str = "en",
    *,
    memory: Memory | None = None,
    profile: Profile = PLAIN,
    septets_max: int = SCREEN_SEPTETS_MAX,
) -> Screen:
    phone = Phone(own_number, words_of or {"en": ENGLISH}, language, septets_max)
    return answered(run_menu(tuple(inputs), phone), ledger, memory, profile)


def home(gateway: str, language: str = "en", profile: Profile = PLAIN) -> str:
    """The main menu's first page, with nothing above it."""
    septets_max = GATEWAYS[gateway].screen_septets_max
    return screen(
        (), SmallLedger(), OWN_NUMBER, load_words(KES), language, profile=profile, septets_max=septets_max
    ).text


HOME = screen((), SmallLedger()).text
