"""Issues float for the deposits that a bank reports on the trust account, and finds the deposit that a debit reverses.

A deposit that is not final, is too large, or may already be float goes to suspense, where two people decide.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable

from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.staff.v1 import staff_pb2
from msgspec.structs import replace

from kibubu_client.bank_references import normalise
from kibubu_client.currencies import CURRENCIES
from kibubu_client.default_amounts import minor_like
from node.ledger.statuses import TransferCode
from node.payments.kinds import BUSINESS_KEYS
from node.payments.plan import Leg, derived_id, pack_chain
from node.products.rails import terms
from node.products.rails.records.incoming import INCOMING, REVIEW, Deposit, Facts, facts_of_attempt, standing_of
from node.products.rails.rules import amendments
from node.products.treasury import public as treasury
from node.products.treasury.public import LINES, FloatLine
from node.service.payments.screening import BlockedParties
from node.service.product import NodeParts
from node.service.rpc.errors import InvalidRequestError, NotAppliedError

_AUTHOR = "connector"
_CEILING_KES_MINOR = 1_000_000_00
# The whole text must name the account. A number within other words could be an invoice number or a date.
_DEPOSIT_TEXT = re.compile(r"(?:(agent|till|pay ?bill)[ .:#-]*(?:no[ .:]*)?)?([0-9]{3,10})", re.ASCII)
_DOUBTS = {number: name.removeprefix("DOUBT_").lower() for name, number in staff_pb2.Doubt.items() if number}


def _line_of(given: staff_pb2.BankLine, facts: Facts, amount_minor: int) -> FloatLine:
    if facts.currency not in CURRENCIES:
        raise InvalidRequestError("currency: must be a known currency code")
    line = treasury.line_of(given, CURRENCIES[facts.currency].number, amount_minor, facts.reference, facts.time_ns)
    return line if given.doubt == staff_pb2.DOUBT_NO_BANK_REFERENCE else replace(line, source=treasury.ISO)


def _deposit_of(facts: Facts) -> Deposit:
    """Release 0.3.0 stored no bank line."""
    return facts.deposit or Deposit(_line_of(staff_pb2.BankLine(), facts, facts.amount_minor))


class TrustDeposits:
    def __init__(self, parts: NodeParts, suspense: Callable[[Facts], Awaitable[int]]) -> None:
        self._view, self._store, self._admission = parts.view, parts.view.store, parts.admission
        self._bank_references = treasury.BankReferences(self._store, self._admission, parts.view.time_ns)
        self._blocked, self._suspense = parts.view.cached(BlockedParties), suspense
        self._lock = asyncio.Lock()  # Checking a bank reference reads all pending proposals.

    def with_line(self, new: Facts, given: staff_pb2.BankLine) -> Facts:
        """Add the bank's line to a deposit's facts, with any reason to hold it. Raises InvalidRequestError."""
        line, hold = _line_of(given, new, new.amount_minor), _DOUBTS.get(given.doubt, "")
        value_day = treasury.day_in("value_day", given.value_day) or line.day
        ceiling_minor = terms.routes_of(self._view).partner(new.currency, new.partner, new.time_ns).deposit_max_minor
        if value_day > CURRENCIES[new.currency].clock.day_number(new.time_ns):
            hold = hold or "future_value_date"
        if ceiling_minor is None:
            ceiling_minor = minor_like(_CEILING_KES_MINOR, CURRENCIES[new.currency])
        if new.amount_minor > ceiling_minor:
            hold = hold or "above_ceiling"
        own = f"{derived_id(0, repr((line, new.payee))):032x}"  # A debit selects its deposit by this.
        return replace(new, deposit=Deposit(line, value_day, hold), identifiers=(("line", own),))

    def place_of(self, new: Facts) -> tuple[int, Facts | None]:
        """Return a deposit's slot, and its earlier report or the reversal that overtook it. Banks reuse references."""
        stored, line = amendments.with_reference(self._store, new), _deposit_of(new).line
        for one in stored:
            if one.is_awaited:
                review = REVIEW.read_or_empty(self._store, one.incoming_id)
                if review.is_open and review.claimed_minor(new) == new.amount_minor:
                    return one.slot, one
            elif (
                one.content == new.content
                and one.reverses_debit == new.reverses_debit
                and line.is_booked_with(_deposit_of(one).line)
            ):
                return one.slot, one
        return amendments.free_slot(stored), None

    async def issue(self, facts: Facts, transfer_id: int) -> None:
        async with self._lock:
            facts = INCOMING.read(self._store, facts.incoming_id) or facts
            if standing_of(self._view, facts).next_id == transfer_id:  # A concurrent repeat may have finished it.
                await self._issue_float(facts, transfer_id)

    async def _issue_float(self, facts: Facts, transfer_id: int) -> None:
        ledger, deposit = CURRENCIES[facts.currency].number, _deposit_of(facts)
        if not terms.is_open(self._store, issuance := self._view.parties.system(ledger, "issuance")):
            raise NotAppliedError("the issuance account is missing or frozen")
        line = replace(deposit.line, account=self._depositor(ledger, facts.payee))
        other = await self._bank_references.claim(ledger, facts.reference, transfer_id)
        if other is None and facts.batch_reference:
            other = await self._claim_batch(ledger, facts, transfer_id)
        if other is not None and other.status_name != treasury.USED:
            raise NotAppliedError("other float under this bank reference is in progress, or pending approval")
        if other is not None and await self._join(facts, line, other.transfer_id):
            return
        rivals = await self._bank_references.rivals(transfer_id, line)
        if other is not None or not all(map(self._was_notified, rivals)):
            deposit = replace(deposit, is_doubtful=True)
            doubted = INCOMING.put(facts.incoming_id, replace(facts, deposit=deposit), author=_AUTHOR)
            await self._admission.submit(commands=[doubted])
        is_held = deposit.reasons or facts.is_held or facts.is_from(self._blocked)
        payee = await self._suspense(facts) if is_held or not terms.is_open(self._store, line.account) else line.account
        leg = Leg(issuance, payee, facts.amount_minor, TransferCode.ISSUE, ledger, narrative=line.reference.encode())
        await self._admission.submit(transfers=pack_chain(transfer_id, [leg]))

    def _was_notified(self, transfer_id: int) -> bool:
        """Return whether release 0.3.0 issued this float for a notification, and so under the bank's own reference."""
        return (facts := facts_of_attempt(self._store, transfer_id)) is not None and facts.deposit is None

    async def _join(self, facts: Facts, line: FloatLine, holder: int) -> bool:
        """If the float that has used a deposit's reference is certainly for it, record that and return True."""
        earlier, notified = LINES.read_or_empty(self._store, holder), facts_of_attempt(self._store, holder)
        alike = [one for one in amendments.with_reference(self._store, facts) if one.content == facts.content]
        others = alike if facts.reverses_debit else filter(None, [notified])
        if any(one.reverses_debit != facts.reverses_debit for one in others):
            return False
        commands = [INCOMING.put(facts.incoming_id, replace(facts, issued_by=f"{holder:032x}"), author=_AUTHOR)]
        if normalise(earlier.reference) != normalise(line.reference):  # One is a payment of the other's batch.
            part, whole = (line, earlier) if facts.batch_reference else (earlier, line)
            is_same = part.batch_minor in (0, whole.amount_minor) and line.is_booked_with(earlier)
        else:
            is_same = line.repeats(earlier) and (notified is None or notified.payee == facts.payee)
            if not facts.batch_reference:  # It is no longer a rival of other notifications.
                commands.append(LINES.put(holder, replace(line, account=earlier.account)))
        if is_same:
            await self._admission.submit(commands=commands)
        return is_same

    async def _claim_batch(self, ledger: int, facts: Facts, transfer_id: int) -> treasury.Conflict | None:
        """The first payment of a batch uses the batch's reference up, so that nobody issues the whole batch again."""
        other = await self._bank_references.claim(ledger, facts.batch_reference, transfer_id)
        if other is None or other.status_name != treasury.USED:
            return other
        first = facts_of_attempt(self._store, other.transfer_id)
        return None if first is not None and first.batch_reference == facts.batch_reference else other

    async def subject_of(self, named: Facts, debit: pb.Amendment) -> Facts | None:
        """Return how to name the deposit that a debit certainly reverses, or else a new item for staff.

        Returns None if staff have already redeemed e-money for the debit.
        """
        line, item = _line_of(debit.bank_line, named, -debit.amount_minor), (debit.amendment_id, debit.amount_minor)
        own_id = derived_id(0, f"debit\x1f{named.partner}\x1f{item}")
        unmatched = replace(named, reference=f"debit {debit.amendment_id}", identifiers=(("line", f"{own_id:032x}"),))
        stored = amendments.with_reference(self._store, named)
        for one in (*stored, *amendments.with_reference(self._store, unmatched)):
            if item in REVIEW.read_or_empty(self._store, one.incoming_id).claims:
                return one
        if await self._bank_references.has_moved(line):
            return None
        found = [
            one for one in stored
            if one.content[:2] == (debit.amount_minor, debit.currency)
            and replace(line, is_dated=False).is_booked_with(_deposit_of(one).line)
            and standing_of(self._view, one).received.result != pb.INCOMING_RESULT_DIFFERS  # a batch, booked otherwise
        ]  # fmt: skip
        if debit.bank_line.doubt != staff_pb2.DOUBT_REVERSAL or (stored and len(found) != 1):
            return unmatched
        # The register keeps staff from redeeming the same debit from a statement, before this or afterwards.
        if await self._bank_references.rivals(own_id, replace(line, source=treasury.DEBIT)):
            return unmatched
        return found[0] if found else named

    def _depositor(self, ledger: int, text: str) -> int:
        """Return the one account that a deposit's text names, or 0."""
        if (named := _DEPOSIT_TEXT.fullmatch(" ".join(text.lower().split()))) is None:
            return 0
        keys = [named[1].replace(" ", "")] if named[1] else BUSINESS_KEYS
        accounts = {self._view.parties.account(ledger, key, named[2]) for key in keys} - {0}
        return accounts.pop() if len(accounts) == 1 else 0
