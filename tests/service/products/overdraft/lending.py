"""A lender with the sample terms, on a leader whose calls pass the real role checks."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from kibubu.overdraft.v1 import overdraft_pb2 as pb
from kibubu.payments.v1 import payments_pb2

from cluster.setup.initial_data import TIERS_FILE
from kibubu_client.overdrafts import agree_to_borrow
from node.ledger.columns import AccountKind
from node.products.overdraft.jobs import Collector
from node.products.overdraft.terms import TERMS
from node.service.payments.quotes import quote_of
from tests.service.one_node import PIN
from tests.service.outputs.audit.bank import AMINA, Bank
from tests.service.town import Party

DAY_S = 86_400
SAMPLE = TIERS_FILE.with_name("overdraft.toml").read_text()


def terms_for(lender: str, *replaced: tuple[str, str]) -> tuple[str, bytes]:
    """Return the key and body of the sample terms, with some text replaced."""
    text = SAMPLE.replace("777770", lender)
    for old, new in replaced:
        assert old in text
        text = text.replace(old, new)
    return TERMS.check_document("", text.encode()), text.encode()


class Lending:
    """`lender` has KES 100,000. A `borrower` has opted in."""

    def __init__(self, bank: Bank) -> None:
        self.bank, self.town, self.view = bank, bank.town, bank.leader.view
        (self.lender,) = self.town.parties([AccountKind.PAYBILL], shillings=100_000)
        self.put_terms()
        self.collect = Collector(self.view, bank.leader.admission, bank.leader.pipeline).poll

    @classmethod
    def begin(cls, folder: Path) -> Lending:
        return cls(Bank(folder))

    def put_terms(self, *replaced: tuple[str, str], lender: Party | None = None) -> None:
        self.town.document("overdraft", *terms_for((lender or self.lender).number, *replaced))

    async def borrower(self, shillings: int = 100, limit_minor: int = 200_000) -> Party:
        (party,) = self.town.parties([AccountKind.CUSTOMER], shillings=shillings)
        assert (await self.set_limits((party.phone, limit_minor))).changed == 1
        assert (await self.manage(party, pb.ACTION_OPT_IN)).overdraft.has_opted_in
        return party

    async def set_limits(self, *rows: tuple[str, int], who: str = AMINA, **fields: Any) -> Any:
        limits = [pb.Limit(msisdn=phone, limit_minor=minor) for phone, minor in rows]
        return await self.bank.call("SetOverdraftLimits", who, currency="KES", limits=limits, **fields)

    async def manage(self, party: Party, action: int, pin: str = PIN, request_id: bytes = b"") -> Any:
        own = {"request_id": request_id or self.bank.new_id(), "msisdn": party.phone, "currency": "KES"}
        return await self.bank.call("ManageOverdraft", pin=pin, action=action, **own)

    async def of(self, party: Party) -> Any:
        return (await self.bank.call("GetOverdraft", "care/neema", account_number=party.account)).overdraft

    def confirmed(self, payer: Party, amount_minor: int, **changes: Any) -> payments_pb2.Payment:
        """Return a payment to the shop, with the draw that its quote shows."""
        usual = {"kind": payments_pb2.PAYMENT_KIND_PAY_TILL, "payee": self.bank.shop.number}
        payment = payments_pb2.Payment(
            payment_id=self.bank.new_id(), payer_msisdn=payer.phone, amount_minor=amount_minor, currency="KES",
            **usual | changes,
        )  # fmt: skip
        agree_to_borrow(payment, quote_of(self.view, payment))
        return payment

    async def make(self, payment: payments_pb2.Payment, pin: str = PIN, answer: str = "") -> Any:
        return (await self.bank.call("MakePayment", payment=payment, pin=pin, answer=answer)).outcome

    async def pay(self, payer: Party, amount_minor: int, **changes: Any) -> Any:
        return await self.make(self.confirmed(payer, amount_minor, **changes))

    async def propose_write_off(self, party: Party, cause: int = pb.CAUSE_UNRECOVERABLE) -> Any:
        fields = {"request_id": self.bank.new_id(), "account_number": party.account, "cause": cause}
        return (await self.bank.call("ProposeWriteOff", "finance/juma", **fields)).proposal_id

    async def approve(self, proposal_id: str, who: str = "finance/zawadi") -> Any:
        digest = (await self.bank.call("GetProposal", who, proposal_id=proposal_id)).proposal.digest
        decided = await self.bank.call("DecideProposal", who, proposal_id=proposal_id, digest=digest, approve=True)
        return decided.proposal.outcome

    async def days_pass(self, days: float) -> None:
        await self.collect()
        self.town.pass_time(self.bank.leader, days * DAY_S)
        await self.collect()

    def events(self) -> list[Any]:
        page = self.bank.feed.read(
            1, 0, self.bank.store.applied_position, payments=False, transfers=False, notices=True
        )
        return [event for event in page.events if event.HasField("overdraft")]
