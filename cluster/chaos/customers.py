"""Simulates customers who pay by API and by USSD during a chaos run.

Unlike raw transfers, these payments need the sidecar, the edge and the PIN check. The gateway repeats unanswered
requests, as real ones do. Afterwards, every confirmed payment must have moved its money exactly once.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass

from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2

from cluster.bench import ussd
from cluster.chaos.checker.payments import CHALLENGED
from cluster.chaos.checker.records import Outcome
from cluster.chaos.history import Activity, outcome_of
from cluster.chaos.trade import answer_to
from cluster.harness.customers import create_alike, customer, payment_request
from cluster.setup import demo
from kibubu_client import Client, KibubuError
from kibubu_client.proxies import open_cluster_url
from kibubu_shared.admin.calls import Caller, all_items
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.vocabulary import CODE_PRINCIPAL, STATUS_OK

PEOPLE = 60
PHONES = [f"25473{n:07d}" for n in range(1, PEOPLE + 1)]
NEVER_CHALLENGED = PHONES[: PEOPLE // 2]  # The fraud check challenges only payments that involve none of them.
OPENING_MINOR = 50_000_000
THINK_S = 8.0  # The fraud check would rightly stop a customer who pays constantly.
AGAIN_S = 0.25
USSD_TRIES_MAX = 8
_USSD_TIMEOUT_S = 4.0
_PAGE = 1_000
_PENDING = 2
_UNKNOWN, _BUSY = "do not know", "The service is busy"  # Screens after which to retry.
_SESSION_ENDED = "END The session has ended"  # It does not say whether an unanswered request was paid.
_PAID = ("END Sent", "END Already paid")
_QUESTION = "0 Do not pay"
_DIGITS_OF_PAYEE, _DIGITS_OF_ANOTHER = "number you are paying.", "number you paid long ago"
Moved = tuple[str, str, int]  # payer, payee, amount in minor units


@dataclass(slots=True)
class CustomerPayment:
    payer: str
    payee: str
    amount_minor: int
    way: str
    outcome: Outcome = Outcome.UNKNOWN
    moved: bool = False  # Whether the customer was shown success.
    waited_s: float = 0.0  # Time until an answer, including the gateway's retries.

    def ended(self) -> str:
        if self.outcome is Outcome.ACKNOWLEDGED:
            return "moved" if self.moved else "refused"
        return self.outcome.name.lower().replace("_", " ")

    @property
    def key(self) -> Moved:
        return self.payer, self.payee, self.amount_minor


def customers(caller: Caller) -> dict[str, int]:
    """Create the customers if needed, and return their account numbers by phone number."""
    return create_alike(caller, customer("Phone", OPENING_MINOR), PHONES, digits=2)


class CustomerTraffic(Activity):
    def __init__(self, layout: Layout, client: Client, *, clocks_jump: bool = False) -> None:
        super().__init__()
        # The edge attributes a result from before a clock jump to an earlier session, unless the session ID is unique.
        self._session_prefix = "ATUid_" if clocks_jump else ""
        self._layout = layout
        self._client = client
        self._amounts = itertools.count(10)  # shillings
        self._last: dict[str, str] = {}  # Each payer's most recent payee.
        self.paid: list[CustomerPayment] = []

    async def run(self) -> None:
        await asyncio.gather(*(self._live(number) for number in range(PEOPLE)))

    async def _live(self, number: int) -> None:
        """Run one customer, who pays the others in rotation. Half of the customers use USSD, and half the API."""
        payer, way = PHONES[number], "ussd" if number % 2 else "api"
        await self.pause(THINK_S * number / PEOPLE)
        while not self._stopping.is_set():
            amount_minor = (10 + next(self._amounts) % 290) * 100
            payee = PHONES[(number + 1 + len(self.paid) % (PEOPLE - 1)) % PEOPLE]
            paid = CustomerPayment(payer, payee, amount_minor, way)
            self.paid.append(paid)
            started_s = time.monotonic()
            await (self._dial(paid) if way == "ussd" else self._pay(paid))
            paid.waited_s = time.monotonic() - started_s
            if paid.moved:
                self._last[payer] = payee
            await self.pause(THINK_S)

    async def _pay(self, paid: CustomerPayment) -> None:
        request = payment_request(*paid.key)
        try:
            answer = await self._client.pay(request)
            if answer.status_name == CHALLENGED and not self._gives_up(paid):
                last = self._last.get(paid.payer, "")
                typed, _ = answer_to(answer.question, "right", paid.payee, last)
                answer = await self._client.pay(payments_pb2.MakePaymentRequest(payment=request.payment, answer=typed))
        except KibubuError as error:
            paid.outcome = outcome_of(error)
        else:
            paid.outcome, paid.moved = Outcome.ACKNOWLEDGED, answer.status == STATUS_OK

    async def _dial(self, paid: CustomerPayment) -> None:
        """Pay by USSD, repeating the same request until it is answered.

        An answer to a challenge is appended to the text.
        """
        session = self._session_prefix + new_id().hex()
        text = f"1*{paid.payee}*{paid.amount_minor // 100}*{demo.DEMO_PIN}"
        is_repeat = False
        for _ in range(USSD_TRIES_MAX):
            screen = await asyncio.to_thread(_post, self._layout.edge_address, paid.payer, session, text)
            if is_repeat and screen.startswith(_SESSION_ENDED):
                return
            if screen.startswith("END") and _UNKNOWN not in screen and _BUSY not in screen:
                paid.outcome, paid.moved = Outcome.ACKNOWLEDGED, screen.startswith(_PAID)
                return
            if screen.startswith("CON") and _QUESTION in screen and text.endswith(demo.DEMO_PIN):
                if self._gives_up(paid):
                    paid.outcome = Outcome.ACKNOWLEDGED  # no money moved, and none will
                    return
                text = f"{text}*{self._typed(screen, paid)}"
                continue
            is_repeat = True
            await asyncio.sleep(AGAIN_S)

    def _gives_up(self, paid: CustomerPayment) -> bool:
        """Return whether the customer abandons a challenge, as one in four does."""
        return paid.amount_minor // 100 % 4 == 0

    def _typed(self, screen: str, paid: CustomerPayment) -> str:
        if _DIGITS_OF_PAYEE in screen:
            return paid.payee[-3:]
        last = self._last.get(paid.payer, "")
        return (last[-3:] or "9") if _DIGITS_OF_ANOTHER in screen else "2"


def _post(edge: str, msisdn: str, session: str, text: str) -> str:
    """Send one USSD request and return the screen, or "" if there was no response."""
    url, data = f"http://{edge}{ussd.PATH}", ussd.form(session, msisdn, text)
    try:
        with open_cluster_url(url, data, timeout_s=_USSD_TIMEOUT_S) as answer:
            return str(answer.read().decode())
    except OSError:
        return ""


def moved_money(caller: Caller, numbers: dict[str, int]) -> Counter[Moved]:
    """Count the payments that the ledger made between these customers, from the payers' statements."""
    names = {number: msisdn for msisdn, number in numbers.items()}
    moved: Counter[Moved] = Counter()
    for msisdn, number in numbers.items():
        request = ledger_pb2.GetStatementRequest(account_number=number, page_size=_PAGE)
        for stored in all_items(caller, request, "transfers"):
            one = stored.transfer
            is_principal = one.code == CODE_PRINCIPAL and not one.flags & _PENDING
            if is_principal and one.debit_account == number and stored.result.status == STATUS_OK:
                moved[msisdn, names.get(one.credit_account, "?"), one.amount_minor] += 1
    return moved


def check_customer_payments(paid: Iterable[CustomerPayment], moved: Counter[Moved]) -> list[str]:
    """Return a problem for each payment that moved money more or less often than its answers allow."""
    most: Counter[Moved] = Counter()
    least: Counter[Moved] = Counter()
    for one in paid:
        is_answered = one.outcome is Outcome.ACKNOWLEDGED
        least[one.key] += is_answered and one.moved
        most[one.key] += one.moved if is_answered else one.outcome is Outcome.UNKNOWN
    problems = []
    for key in sorted({*most, *moved}):
        payer, payee, amount_minor = key
        if not least[key] <= moved[key] <= most[key]:
            wanted = f"{least[key]} to {most[key]}" if least[key] != most[key] else str(least[key])
            problems.append(
                f"payment of {amount_minor} from {payer} to {payee}: moved {moved[key]} times, must be {wanted}"
            )
    return problems
