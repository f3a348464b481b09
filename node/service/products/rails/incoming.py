"""Credits the money that partners send: to a customer, as float to an agent or a business, or to the suspense account.

Every step can be repeated (incoming_states.py), so a call that fails halfway is finished by the next one.
"""

from __future__ import annotations

from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from kibubu_client.bank_references import normalise
from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import currency_of_phone, normalised
from node.ledger.columns import AccountFlag, Column
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentStatus
from node.payments.plan import content_hash
from node.service.accounts.blocks import SHUT
from node.service.payments.blocked_parties import BlockedParties
from node.service.payments.long_references import beginning
from node.service.payments.order import OK, Order
from node.service.product import NodeParts
from node.service.products.rails import incoming_states, routes
from node.service.products.rails.deposits import TrustDeposits
from node.service.products.rails.destinations import HOLDER_LENGTH_MAX
from node.service.products.rails.incoming_states import INCOMING, INDEX, Facts, IncomingState, standing_of
from node.service.products.rails.kinds import RECEIVE_FROM_PARTNER
from node.service.products.rails.plan import Partner
from node.service.products.rails.states import printable
from node.service.records.transaction import Transaction
from node.service.rpc.errors import InvalidRequestError, NotAppliedError, ServiceError

REFERENCE_LENGTH_MAX, PAYEE_LENGTH_MAX, ACCOUNT_LENGTH_MAX, DIGEST_BYTES_MAX = 100, 140, 34, 32
AMOUNT_MINOR_MAX = 10**15
STEPS_MAX = 4  # attempts in one call
_AUTHOR = "connector"


class IncomingPayments:
    def __init__(self, parts: NodeParts) -> None:
        self._view, self._store, self._admission = parts.view, parts.view.store, parts.admission
        self._pipeline, self._routes = parts.pipeline, routes.routes_of(parts.view)
        self._blocked = parts.view.cached(BlockedParties)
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
            earlier = INCOMING.read(self._store, new.incoming_id)
            facts = earlier or await self._record(new)
            if facts.content != new.content:
                return pb.Received(result=pb.INCOMING_RESULT_DIFFERS, digest=bytes.fromhex(facts.digest))
            received = await self._finish(facts)
        except InvalidRequestError as error:
            return pb.Received(result=pb.INCOMING_RESULT_INVALID, detail=str(error))
        except ServiceError as error:
            return pb.Received(result=pb.INCOMING_RESULT_TRY_AGAIN, detail=str(error))
        received.is_repeat = earlier is not None
        return received

    async def result_of(self, partner: str, reference: str) -> pb.Received:
        """Return a payment's result, after finishing it if an earlier call could not. Raises a ServiceError."""
        facts = INCOMING.read(self._store, incoming_states.incoming_id(partner, reference))
        return await self._finish(facts) if facts is not None else pb.Received()

    def _partner(self, currency: str, name: str) -> Partner:
        return self._routes.partner(currency, name, self._view.time_ns())

    def _facts_of(self, incoming: pb.Incoming) -> Facts:
        """Raises InvalidRequestError."""
        reference, is_deposit, now_ns = incoming.reference, incoming.is_trust_deposit, self._view.time_ns()
        if not 0 < len(reference) <= REFERENCE_LENGTH_MAX or not reference.isprintable():
            raise InvalidRequestError(f"reference: must have 1 to {REFERENCE_LENGTH_MAX} printable characters")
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
        )  # fmt: skip

    async def _record(self, new: Facts) -> Facts:
        """Write the facts, and return those that came first."""
        partner, right = (
            self._partner(new.currency, new.partner),
            "trust_deposits" if new.is_trust_deposit else "receives",
        )
        if not getattr(partner, right):
            raise InvalidRequestError(f"partner: must have `{right} = true` in this currency's `rails` document")
        transaction = Transaction(self._store, new.time_ns, _AUTHOR)
        if not transaction.version(INCOMING, new.incoming_id):
            transaction.put(INCOMING, new.incoming_id, replace(new, is_held=self._holds(new)))
            account = routes.partner_account(self._store, new.currency, new.partner)
            transaction.overwrite(INDEX, new.index_key(account), f"{new.incoming_id:032x}")
            await transaction.commit(self._admission)
        if (facts := INCOMING.read(self._store, new.incoming_id)) is None:
            raise NotAppliedError("the payment could not be recorded; nothing was applied")
        return facts

    def _holds(self, new: Facts) -> bool:
        """Return whether to take a new payment straight into suspense, even if it could be refused."""
        if self._store.rules < ATOMIC_GROUPS or not new.is_from(self._blocked):  # An older leader would credit it too.
            return False
        return self._is_open(routes.system_account(self._store, new.currency, routes.SUSPENSE))

    async def _finish(self, facts: Facts) -> pb.Received:
        for _ in range(STEPS_MAX):
            if not (standing := standing_of(self._view, facts)).next_id:
                return standing.received
            if facts.is_trust_deposit:
                await self._deposits.issue(facts, standing.next_id)
                facts = INCOMING.read(self._store, facts.incoming_id) or facts
            else:
                await self._credit(facts, standing)
        return standing_of(self._view, facts).received

    async def _credit(self, facts: Facts, standing: IncomingState) -> None:
        view, payer = self._view, routes.partner_account(self._store, facts.currency, facts.partner)
        if not facts.may_refuse and not (
            self._is_open(payer) and view.past.available_minor(payer) >= facts.amount_minor
        ):
            raise NotAppliedError("the partner's account is frozen, or its prefunding is used up")
        payee = (
            await self._suspense(facts)
            if standing.is_for_suspense
            else view.parties.customer(facts.currency, facts.payee)
        )
        terms, amount_minor = RECEIVE_FROM_PARTNER, facts.amount_minor
        content = content_hash(terms.kind, facts.partner, facts.payee, amount_minor, facts.currency, facts.reference)
        refusal = OK if payee else PaymentStatus.PAYEE_NOT_FOUND
        if payee and not standing.is_for_suspense and facts.is_from(self._blocked):
            refusal = PaymentStatus.PAYEE_FROZEN
        if facts.is_expired(view.time_ns()):  # The first call was interrupted, and the sender has given up since.
            refusal = PaymentStatus.REQUEST_EXPIRED
        order = Order(
            payment_id=standing.next_id, terms=terms, ledger=CURRENCIES[facts.currency].number, content_hash=content,
            signer_account=payee or payer,  # With the payee's lock, a partner's payments do not wait for each other.
            payer_account=payer, payee_account=payee, amount_minor=amount_minor,
            reference=beginning(facts.reference).encode(), refusal=refusal,
        )  # fmt: skip
        await self._pipeline.decide(order, "")

    async def _suspense(self, facts: Facts) -> int:
        """Return the suspense account, after listing the payment there so that staff cannot miss it."""
        if not self._is_open(account := routes.system_account(self._store, facts.currency, routes.SUSPENSE)):
            raise NotAppliedError("the suspense account is missing or frozen")
        transaction = Transaction(self._store, self._view.time_ns(), _AUTHOR)
        transaction.put_if_changed(INDEX, facts.index_key(facts.currency), f"{facts.incoming_id:032x}")
        await transaction.commit(self._admission)
        return account

    def _is_open(self, account: int) -> bool:
        return bool(account) and not self._store.columns[account, Column.FLAGS] & SHUT
