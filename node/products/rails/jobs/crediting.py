"""Credits the money that partners send: to a customer, as float to an agent or a business, or to the suspense account.

Every step can be repeated (records/incoming.py), so a call that fails halfway is finished by the next one.
"""

from __future__ import annotations

from contextlib import suppress

import numpy as np
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from kibubu_client.bank_references import normalise
from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import currency_of_phone, normalised
from node.ledger.columns import AccountFlag, Column
from node.ledger.records import TRANSFER
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentStatus
from node.payments.plan import content_hash
from node.products.rails import terms
from node.products.rails.records import incoming
from node.products.rails.records.destinations import HOLDER_LENGTH_MAX
from node.products.rails.records.incoming import INCOMING, INDEX, REVIEW, Facts, IncomingState, Review, standing_of
from node.products.rails.records.outgoing import printable
from node.products.rails.rules import amendments
from node.products.rails.rules.deposits import TrustDeposits
from node.products.rails.rules.incoming_review import PAGE_MAX
from node.products.rails.terms import RECEIVE_FROM_PARTNER, Partner, is_open
from node.service.accounts.freezes import legal_refusals
from node.service.accounts.status import SHUT
from node.service.payments.history import reference_beginning
from node.service.payments.order import OK, Order
from node.service.payments.screening import BlockedParties
from node.service.payments.stages.validation import dry_run
from node.service.product import NodeParts
from node.service.records.codecs import TEXT, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.records.transaction import Transaction
from node.service.rpc.errors import (
    InvalidRequestError,
    NotAppliedError,
    NotLeaderError,
    ServiceError,
    UnknownOutcomeError,
)
from node.service.supervision import Jobs
from node.storage.archive.catalog import ArchiveError

REFERENCE_LENGTH_MAX, PAYEE_LENGTH_MAX, ACCOUNT_LENGTH_MAX, DIGEST_BYTES_MAX = 100, 140, 34, 32
AMOUNT_MINOR_MAX = 10**15
STEPS_MAX = 4  # attempts in one call
INCOMING_JOB, INCOMING_POLL_S = "incoming-payments", 2.0
COMMIT_WAIT_NS = 900 * 10**9  # after which a provisional credit goes to staff
# Lists the provisional credits under POSITION/ID. The record `checked` holds the last key that the job has checked.
PROVISIONAL = RecordType("incoming-provisional", TEXT_KEY, TEXT, is_finished=lambda checked: not checked)
_UNFINISHED = (pb.INCOMING_RESULT_RESERVED, pb.INCOMING_RESULT_TRY_AGAIN)
_AUTHOR = "connector"


def _check_reference(reference: str) -> None:
    if not 0 < len(reference) <= REFERENCE_LENGTH_MAX or not reference.isprintable():
        raise InvalidRequestError(f"reference: must have 1 to {REFERENCE_LENGTH_MAX} printable characters")


def _try_again(error: ServiceError) -> pb.Received:
    """Return the result that has the partner repeat its message.

    After a planned handover, fail the whole call instead, which the connector repeats at the next leader.
    """
    if isinstance(error, NotLeaderError):  # Earlier steps, or other payments of the call, may have been applied.
        raise UnknownOutcomeError("leadership has moved, so the outcome is unknown; repeat the call") from error
    return pb.Received(result=pb.INCOMING_RESULT_TRY_AGAIN, detail=str(error))


class IncomingPayments:
    def __init__(self, parts: NodeParts) -> None:
        self._view, self._store, self._admission = parts.view, parts.view.store, parts.admission
        self._pipeline, self._routes = parts.pipeline, terms.routes_of(parts.view)
        self._blocked, self._job = parts.view.cached(BlockedParties), parts.view.cached(Jobs)[INCOMING_JOB]
        self._reviewed_key = ""
        self._deposits = TrustDeposits(parts, self._suspense)

    def find_customer(self, request: pb.FindCustomerRequest) -> pb.FindCustomerResponse:
        view = self._view
        currency = request.currency or currency_of_phone(normalised(request.msisdn, ""))
        account = view.parties.customer(currency, request.msisdn)
        status, flags = OK, int(self._store.columns[account, Column.FLAGS])
        if not self._partner(currency, request.partner).receives:
            status = PaymentStatus.CURRENCY_DIFFERS if request.currency else PaymentStatus.PAYEE_NOT_FOUND
        elif not account or view.parties.kind_of(account) not in RECEIVE_FROM_PARTNER.payee_kinds:
            status = PaymentStatus.PAYEE_NOT_FOUND
        elif flags & SHUT:
            status = PaymentStatus.PAYEE_CLOSED if flags & AccountFlag.CLOSED else PaymentStatus.PAYEE_FROZEN
        name = "" if status else view.parties.name_of(account)
        return pb.FindCustomerResponse(status=status, status_name=status.name.lower(), name=name, currency=currency)

    async def receive(self, incoming: pb.Incoming) -> pb.Received:
        """Record and credit one payment, or return the result of its first report."""
        try:
            new = self._facts_of(incoming)
            new = self._deposits.with_line(new, incoming.bank_line) if new.is_trust_deposit else new
            facts, is_repeat = await self._record(new)
            if facts.content[:2] != new.content[:2] if facts.is_from_statement else facts.content != new.content:
                return pb.Received(result=pb.INCOMING_RESULT_DIFFERS, digest=bytes.fromhex(facts.digest))
            received = await self._finish(facts)
        except InvalidRequestError as error:
            return pb.Received(result=pb.INCOMING_RESULT_INVALID, detail=str(error))
        except ServiceError as error:
            return _try_again(error)
        received.is_repeat = is_repeat
        return received

    async def result_of(self, request: pb.GetReceivedPaymentRequest) -> pb.Received:
        """Return a payment's result, after finishing it if an earlier call could not. Raises a ServiceError.

        If several payments fit, the result is unspecified, and `is_repeat` shows that the reference is in use.
        """
        identifiers = amendments.checked_identifiers(request.identifiers)
        named = Facts(partner=request.partner, reference=request.reference, identifiers=identifiers)
        found = amendments.matching(amendments.with_reference(self._store, named), named)
        return await self._finish(found[0]) if len(found) == 1 else pb.Received(is_repeat=len(found) > 1)

    async def amend(self, amendment: pb.Amendment) -> pb.Received:
        """Commit a payment or take it back, and return the payment's result."""
        try:
            named = self._named_in(amendment)
            if amendment.is_trust_deposit and amendment.HasField("bank_line"):
                if (subject := await self._deposits.subject_of(named, amendment)) is None:
                    return pb.Received()
                named = replace(named, reference=subject.reference, identifiers=subject.identifiers)
            for attempts_left in reversed(range(STEPS_MAX)):
                transaction = Transaction(self._store, named.time_ns, _AUTHOR)
                facts = amendments.record(self._view, transaction, named, amendment)
                if transaction.size_bytes and self._store.rules < ATOMIC_GROUPS:
                    is_rejection = not (amendment.amount_minor or amendments.is_note(amendment))
                    if facts is not None and facts.is_awaited and is_rejection:
                        return pb.Received()  # Most such rejections are about our own payments.
                    raise NotAppliedError("a node still runs an older release; upgrade all nodes first")
                # The last attempt moves no money, so that staff see the claim even if the ledger refuses its recovery.
                if transaction.size_bytes and facts is not None and attempts_left:
                    self._add_follow_up(transaction, facts, standing_of(self._view, facts))
                if await transaction.commit(self._admission):
                    return await self._finish(facts) if facts is not None else pb.Received()
        except InvalidRequestError as error:
            return pb.Received(result=pb.INCOMING_RESULT_INVALID, detail=str(error))
        except ServiceError as error:
            return _try_again(error)
        return pb.Received(result=pb.INCOMING_RESULT_TRY_AGAIN, detail="other messages are changing the payment")

    def _named_in(self, amendment: pb.Amendment) -> Facts:
        _check_reference(amendment.reference)
        if len(amendment.amendment_id) > REFERENCE_LENGTH_MAX:
            raise InvalidRequestError(f"amendment_id: must have at most {REFERENCE_LENGTH_MAX} characters")
        if not 0 <= amendment.amount_minor <= AMOUNT_MINOR_MAX:
            raise InvalidRequestError(f"amount_minor: must be from 0 to {AMOUNT_MINOR_MAX}")
        if (amendment.amount_minor or amendment.currency) and amendment.currency not in CURRENCIES:
            raise InvalidRequestError("currency: must be a known currency code")
        currency, store = amendment.currency, self._store
        own = [one.letters for one in store.currencies if terms.partner_account(store, one.letters, amendment.partner)]
        if not own:
            raise InvalidRequestError("partner: must have an account")
        if amendments.is_note(amendment) and currency not in own:  # Staff see the reviews of one currency at a time.
            currency = own[0]
        return Facts(
            partner=amendment.partner, reference=amendment.reference, is_trust_deposit=amendment.is_trust_deposit,
            currency=currency, identifiers=amendments.checked_identifiers(amendment.identifiers),
            time_ns=self._view.time_ns(),
        )  # fmt: skip

    async def poll(self) -> None:
        """Queue the provisional credits that are overdue, and finish one page of the payments in review."""
        if not self._admission.ready_term:
            return
        with suppress(ServiceError):  # The next step, or the next leader, repeats the work.
            while await self._queue_overdue():
                pass
        page = REVIEW.page(self._store, self._reviewed_key, PAGE_MAX)
        self._reviewed_key = page[-1].key if len(page) == PAGE_MAX else ""
        for one in page:
            if not ((review := one.value).is_open or review.is_overdue):
                continue
            # The archive may lack a file, or its account may not be ready. The others must not wait.
            item = f"payment {one.key}"
            if facts := self._job.attempt(item, INCOMING.read_or_empty, self._store, int(one.key, 16)):
                try:
                    with suppress(ServiceError):
                        await self._finish(facts)
                except ArchiveError as error:
                    self._job.set_aside(item, error)

    async def _queue_overdue(self) -> bool:
        """Check the next page of provisional credits, and return whether another may be due."""
        transaction = Transaction(self._store, now_ns := self._view.time_ns(), INCOMING_JOB)
        page, due = PROVISIONAL.page(self._store, transaction.read_or_empty(PROVISIONAL, "checked"), PAGE_MAX, "a"), 0
        for entry in page:
            facts = INCOMING.read_or_empty(self._store, number := int(entry.key[-32:], 16))
            if now_ns < facts.time_ns + COMMIT_WAIT_NS:
                break
            if standing_of(self._view, facts).received.result in _UNFINISHED:
                review = transaction.read(REVIEW, number) or Review(currency=facts.currency)
                transaction.put(REVIEW, number, replace(review, is_overdue=True))
            transaction.put(PROVISIONAL, "checked", entry.key)
            due += 1
        return await transaction.commit(self._admission) and due == PAGE_MAX

    def _partner(self, currency: str, name: str) -> Partner:
        return self._routes.partner(currency, name, self._view.time_ns())

    def _facts_of(self, incoming: pb.Incoming) -> Facts:
        """Raises InvalidRequestError."""
        reference, is_deposit, now_ns = incoming.reference, incoming.is_trust_deposit, self._view.time_ns()
        _check_reference(reference)
        if is_deposit and not normalise(reference):
            raise InvalidRequestError("reference: must contain a letter or a digit")
        batch = normalise(incoming.batch_reference[:REFERENCE_LENGTH_MAX])
        if incoming.batch_reference and not batch:
            raise InvalidRequestError("batch_reference: must be empty, or contain a letter or a digit")
        if not 0 < incoming.amount_minor <= AMOUNT_MINOR_MAX:
            raise InvalidRequestError(f"amount_minor: must be from 1 to {AMOUNT_MINOR_MAX}")
        if len(incoming.digest) > DIGEST_BYTES_MAX:
            raise InvalidRequestError(f"digest: must have at most {DIGEST_BYTES_MAX} bytes")
        may_refuse = incoming.may_refuse and not is_deposit
        return Facts(
            partner=incoming.partner, reference=reference, amount_minor=incoming.amount_minor,
            currency=incoming.currency, payee=printable(incoming.payee, PAYEE_LENGTH_MAX), digest=incoming.digest.hex(),
            may_refuse=may_refuse, is_trust_deposit=is_deposit, batch_reference=batch, time_ns=now_ns,
            payer_name=printable(incoming.payer_name, HOLDER_LENGTH_MAX).strip(),
            payer_account=printable(incoming.payer_account, ACCOUNT_LENGTH_MAX),
            payee_account=self._view.parties.customer(incoming.currency, incoming.payee[:PAYEE_LENGTH_MAX]),
            partner_name=self._partner(incoming.currency, incoming.partner).name or incoming.partner,
            expire_time_ns=incoming.expire_time_ns if may_refuse else 0,
            identifiers=amendments.checked_identifiers(incoming.identifiers),
            is_provisional=incoming.is_provisional and self._store.rules >= ATOMIC_GROUPS,
        )  # fmt: skip

    async def _record(self, new: Facts) -> tuple[Facts, bool]:
        """Return the facts that came first, and whether an earlier call wrote them."""
        for attempt in range(STEPS_MAX):
            slot, earlier = self._deposits.place_of(new) if new.deposit else amendments.place_of(self._store, new)
            if earlier is not None and not earlier.is_awaited:
                return earlier, not attempt
            if slot and self._store.rules < ATOMIC_GROUPS:
                raise NotAppliedError("another sender has used this reference; upgrade all nodes first")
            await self._write(replace(new, slot=slot), earlier)
        raise NotAppliedError("the payment could not be recorded; nothing was applied")

    async def _write(self, new: Facts, placeholder: Facts | None) -> None:
        right = "trust_deposits" if new.is_trust_deposit else "receives"
        if not getattr(self._partner(new.currency, new.partner), right):
            raise InvalidRequestError(f"partner: must have `{right} = true` in this currency's `rails` document")
        transaction = Transaction(self._store, new.time_ns, _AUTHOR)
        if transaction.read(INCOMING, number := new.incoming_id) != placeholder:
            return
        new = replace(new, is_held=self._holds(new))
        if placeholder is not None and placeholder.refusal:
            new = replace(new, refusal=placeholder.refusal)
        elif placeholder is not None:  # It was settled, and then reversed.
            is_whole = REVIEW.read_or_empty(self._store, number).owed_minor(new) == new.amount_minor
            new = replace(new.committed(), is_held=new.is_held or is_whole)
        elif new.is_provisional:
            if new.may_refuse and not new.is_held:
                new = replace(new, refusal=int(self._foreseen_refusal(new)))
            transaction.overwrite(PROVISIONAL, f"{self._store.applied_position:016x}/{number:032x}", "")
        transaction.put(INCOMING, number, new)
        account = terms.partner_account(self._store, new.currency, new.partner)
        transaction.overwrite(INDEX, new.index_key(account), f"{number:032x}")
        await transaction.commit(self._admission)

    def _foreseen_refusal(self, new: Facts) -> PaymentStatus:
        if new.payee_account in self._pipeline.processor.risk.blocked_accounts(new.time_ns):
            return PaymentStatus.REFUSED_BY_FRAUD_CHECK
        order = self._order(new, IncomingState(pb.Received(), next_id=new.incoming_id), new.payee_account)
        return dry_run(self._view, [order], new.time_ns)[0].refusal

    def _holds(self, new: Facts) -> bool:
        """Return whether to take a new payment straight into suspense, even if it could be refused."""
        if self._store.rules < ATOMIC_GROUPS or not new.is_from(self._blocked):  # An older leader would credit it too.
            return False
        return is_open(self._store, terms.system_account(self._store, new.currency, terms.SUSPENSE))

    async def _finish(self, facts: Facts) -> pb.Received:
        for _ in range(STEPS_MAX):
            if not (standing := standing_of(self._view, facts)).next_id:
                await self._follow_up(facts, standing)
                return standing.received
            if facts.is_trust_deposit:
                await self._deposits.issue(facts, standing.next_id)
                facts = INCOMING.read(self._store, facts.incoming_id) or facts
            else:
                await self._credit(facts, standing)
        await self._follow_up(facts, standing := standing_of(self._view, facts))
        return standing.received

    async def _follow_up(self, facts: Facts, standing: IncomingState) -> None:
        """Apply what an amendment could not, for example because it came before the credit."""
        for _ in range(STEPS_MAX):  # The payee may spend the money first.
            transaction = Transaction(self._store, self._view.time_ns(), INCOMING_JOB)
            self._add_follow_up(transaction, facts, standing)
            if await transaction.commit(self._admission):
                return
        raise NotAppliedError("the ledger has refused to take the money back")

    def _add_follow_up(self, transaction: Transaction, facts: Facts, standing: IncomingState) -> None:
        """Recover what the partner has newly taken back of a finished payment, and end its wait for a commit.

        Nothing is recovered for a missing or closed account, because the ledger would refuse it at every poll.
        """
        if standing.received.result in _UNFINISHED or (review := transaction.read(REVIEW, facts.incoming_id)) is None:
            return
        standing.received.is_rejected = amendments.REJECTION in review.claims
        if review.is_overdue and transaction.read(INCOMING, facts.incoming_id) == facts:  # Staff may release it.
            review = replace(review, is_overdue=False)
        if standing.account and (claimed_minor := review.claimed_minor(facts)) > review.tried_minor:
            review = replace(review, tried_minor=claimed_minor, is_open=True)
            if facts.is_from_statement and amendments.REJECTION not in review.claims:
                review = replace(review, detail="credited from a statement, which may already have deducted this")
            elif incoming.has_source(self._store, facts):
                recovered, transfers = incoming.recovering(self._view, facts, review)
                legs = np.frombuffer(transfers, TRANSFER)
                if transfers and not any(legal_refusals(self._store, legs, self._admission.unapplied_commands)):
                    review, transaction.transfers = recovered, transfers
                    transaction.overwrite(incoming.RECOVERY, facts.incoming_id, review.chains[-1])
        transaction.put_if_changed(REVIEW, facts.incoming_id, review)

    async def _credit(self, facts: Facts, standing: IncomingState) -> None:
        view, payer = self._view, terms.partner_account(self._store, facts.currency, facts.partner)
        if not facts.may_refuse and not (
            is_open(self._store, payer) and view.history.available_minor(payer) >= facts.amount_minor
        ):
            raise NotAppliedError("the partner's account is frozen, or its prefunding is used up")
        if standing.is_for_suspense:
            payee = await self._suspense(facts)
        else:
            payee = view.parties.customer(facts.currency, facts.payee)
        await self._pipeline.decide(self._order(facts, standing, payee), "")

    def _order(self, facts: Facts, standing: IncomingState, payee: int) -> Order:
        view, payer = self._view, terms.partner_account(self._store, facts.currency, facts.partner)
        kind, amount_minor = RECEIVE_FROM_PARTNER.kind, facts.amount_minor
        content = content_hash(kind, facts.partner, facts.payee, amount_minor, facts.currency, facts.reference)
        refusal = OK if payee else PaymentStatus.PAYEE_NOT_FOUND
        if payee and not standing.is_for_suspense and facts.is_from(self._blocked):
            refusal = PaymentStatus.PAYEE_FROZEN
        if facts.is_expired(view.time_ns()):  # The first call was interrupted, and the sender has given up since.
            refusal = PaymentStatus.REQUEST_EXPIRED
        return Order(
            payment_id=standing.next_id, terms=RECEIVE_FROM_PARTNER, ledger=CURRENCIES[facts.currency].number,
            content_hash=content,
            signer_account=payee or payer,  # With the payee's lock, a partner's payments do not wait for each other.
            payer_account=payer, payee_account=payee, amount_minor=amount_minor,
            reference=reference_beginning(facts.reference).encode(), refusal=refusal,
        )  # fmt: skip

    async def _suspense(self, facts: Facts) -> int:
        """Return the suspense account, after listing the payment there so that staff cannot miss it."""
        if not is_open(self._store, account := terms.system_account(self._store, facts.currency, terms.SUSPENSE)):
            raise NotAppliedError("the suspense account is missing or frozen")
        transaction = Transaction(self._store, self._view.time_ns(), _AUTHOR)
        transaction.put_if_changed(INDEX, facts.index_key(facts.currency), f"{facts.incoming_id:032x}")
        await transaction.commit(self._admission)
        return account
