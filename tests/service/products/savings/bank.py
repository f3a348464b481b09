"""A town with savings on offer, and a leader that can be replaced."""

from __future__ import annotations

from typing import Any

from kibubu.payments.v1.payments_pb2 import Outcome
from kibubu.savings.v1 import savings_pb2 as pb

from kibubu_client.country_clock import HOME
from node.business_wiring import BusinessApi
from node.ledger.columns import AccountKind
from node.payments.kinds import KindTerms
from node.products.savings import terms
from node.products.savings.jobs import daily_run
from node.products.savings.records import savings_of
from node.products.savings.servicer import SavingsServicer
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from tests.service.one_node import PIN, OneNode, raw
from tests.service.street import Context
from tests.service.town import Party, Town

BANDS, TAX_BPS, LOCKS, WAIT_DAYS = ((0, 1_500), (500_000, 700), (2_000_000, 333)), 1_500, {10: 1_800, 90: 2_000}, 2


def document(
    effective: str = "2020-01-01T00:00:00",
    bands: Any = BANDS,
    currency: str = "KES",
    locks: Any = LOCKS,
    posting: str | None = None,
) -> bytes:
    listed = ", ".join(f"{{ from_minor = {minor}, rate_bps = {rate} }}" for minor, rate in bands)
    locked = ", ".join(f"{{ days = {days}, rate_bps = {rate} }}" for days, rate in locks.items())
    return (
        f'currency = "{currency}"\neffective = {effective}+03:00\nbank = "Demo Bank"\nbands = [{listed}]\n'
        f"withholding_tax_bps = {TAX_BPS}\nlocks = [{locked}]\nbalance_max_minor = 900_000_000\n"
        + (f'interest_posting = "{posting}"\n' if posting else "")
    ).encode()


def offer(node: OneNode, currency: str = "KES", ledger: int = 404) -> None:
    if not terms.system_account(node.store, currency, terms.BANK):
        node.account("system", f"{currency}/{terms.BANK}", kind=AccountKind.SAVINGS, flags=0, ledger=ledger)
        node.account("system", f"{currency}/{terms.TAX}", kind=AccountKind.OTHER, ledger=ledger)
        put_terms(node, document(currency=currency, posting="daily"))


def put_terms(node: OneNode, body: bytes) -> None:
    key = terms.TERMS.check_document("", body)
    node.command(put_document={"kind": "savings", "key": key, "body": body, "author": "amina"})


class Bank:
    def __init__(self, town: Town) -> None:
        self.town, self.store = town, town.node.store
        offer(town.node)
        self.change_leader()

    def change_leader(self, **settings: Any) -> None:
        """Forget everything that a leader keeps in memory."""
        node, self.leader = self.town.node, self.town.leader(**settings)
        node.term += 1
        around = self.leader.admission, ReadBarrier(node, str), Guard(node, self.leader.metrics, str)
        self.parts = BusinessApi(self.leader.view, self.leader.pipeline, *around).parts
        self.servicer = SavingsServicer(self.parts)
        self.daily = daily_run(self.leader.view, self.leader.admission)

    @property
    def today(self) -> int:
        return HOME.day_number(self.town.now_ns)

    def go_to(self, day: int, hour: float = 0) -> None:
        self.leader.now_ns = self.town.now_ns = HOME.day_start_ns(day) + int(hour * 3_600 * 10**9)

    async def pass_days(self, days: int) -> None:
        await self.daily.poll()
        for _ in range(days):
            self.go_to(self.today + 1)
            await self.daily.poll()

    async def manage(self, who: Party, action: str, pin: str = PIN, **fields: Any) -> pb.ManageSavingsResponse:
        fields = {"request_id": raw(self.town.new_id()), "action": f"SAVINGS_ACTION_{action}"} | fields
        request = pb.ManageSavingsRequest(msisdn=who.phone, currency="KES", pin=pin, **fields)
        return await self.servicer.ManageSavings(request, Context())

    async def move(self, who: Party, kind: KindTerms, amount_minor: int) -> Outcome:
        request = {"kind": int(kind.kind), "payer_msisdn": who.phone, "payee": "", "amount_minor": amount_minor}
        return await self.leader.pay(next(self.town.ids), **request)

    def savings(self, who: Party) -> pb.Savings:
        return savings_of(self.leader.view, who.account)

    def system_minor(self, name: str) -> int:
        return self.town.balance(terms.system_account(self.store, "KES", name))
