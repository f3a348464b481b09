"""Issues float for the deposits that a bank reports on the trust account."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from kibubu_client.bank_references import narrative_of
from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import Column
from node.ledger.statuses import TransferCode
from node.payments.kinds import BUSINESS_KEYS
from node.payments.plan import Leg, pack_chain
from node.service.accounts.blocks import SHUT
from node.service.payments.blocked_parties import BlockedParties
from node.service.product import NodeParts
from node.service.products.rails import incoming_states
from node.service.products.rails.incoming_states import INCOMING, Facts
from node.service.products.treasury.public import USED, BankReferences, Conflict
from node.service.rpc.errors import NotAppliedError

_AUTHOR = "connector"
# The whole text must name the account. A number within other words could be an invoice number or a date.
_DEPOSIT_TEXT = re.compile(r"(?:(agent|till|pay ?bill)[ .:#-]*(?:no[ .:]*)?)?([0-9]{3,10})", re.ASCII)


class TrustDeposits:
    def __init__(self, parts: NodeParts, suspense: Callable[[Facts], Awaitable[int]]) -> None:
        self._view, self._store, self._admission = parts.view, parts.view.store, parts.admission
        self._bank_references = BankReferences(self._store, self._admission, parts.view.time_ns)
        self._blocked, self._suspense = parts.view.cached(BlockedParties), suspense
        self._turn = asyncio.Lock()  # Checking a bank reference reads all pending proposals.

    async def issue(self, facts: Facts, transfer_id: int) -> None:
        async with self._turn:
            await self._issue_float(facts, transfer_id)

    async def _issue_float(self, facts: Facts, transfer_id: int) -> None:
        ledger = CURRENCIES[facts.currency].number
        if not self._is_open(issuance := self._view.parties.system(ledger, "issuance")):
            raise NotAppliedError("the issuance account is missing or frozen")
        depositor = 0 if facts.is_from(self._blocked) else self._depositor(ledger, facts.payee)
        payee = depositor or await self._suspense(facts)
        other = await self._bank_references.claim(ledger, facts.reference, transfer_id)
        if other is None and facts.batch_reference:
            other = await self._claim_batch(ledger, facts, transfer_id)
        if other is None:
            narrative = narrative_of(facts.reference).encode()
            leg = Leg(issuance, payee, facts.amount_minor, TransferCode.ISSUE, ledger, narrative=narrative)
            await self._admission.submit(transfers=pack_chain(transfer_id, [leg]))
        elif other.status_name == USED:
            issued = replace(facts, issued_by=f"{other.transfer_id:032x}")
            await self._admission.submit(commands=[INCOMING.put(facts.incoming_id, issued, author=_AUTHOR)])
        else:
            raise NotAppliedError("other float under this bank reference is in progress, or pending approval")

    async def _claim_batch(self, ledger: int, facts: Facts, transfer_id: int) -> Conflict | None:
        """The first payment of a batch uses the batch's reference up, so that nobody issues the whole batch again."""
        other = await self._bank_references.claim(ledger, facts.batch_reference, transfer_id)
        if other is None or other.status_name != USED:
            return other
        first = incoming_states.facts_of_attempt(self._store, other.transfer_id)
        return None if first is not None and first.batch_reference == facts.batch_reference else other

    def _depositor(self, ledger: int, text: str) -> int:
        """Return the one open account that a deposit's text names, or 0."""
        if (named := _DEPOSIT_TEXT.fullmatch(" ".join(text.lower().split()))) is None:
            return 0
        keys = [named[1].replace(" ", "")] if named[1] else BUSINESS_KEYS
        accounts = {self._view.parties.account(ledger, key, named[2]) for key in keys} - {0}
        return account if len(accounts) == 1 and self._is_open(account := accounts.pop()) else 0

    def _is_open(self, account: int) -> bool:
        return bool(account) and not self._store.columns[account, Column.FLAGS] & SHUT
