"""Implements OverdraftService: customers opt in and out, the lender sets limits, and staff write debts off.

A write-off needs maker-checker approval. One atomic group clears the debt and sets the limit to zero.
"""

from __future__ import annotations

import asyncio
from typing import Any

from kibubu.business.v1.common_pb2 import REASON_FORBIDDEN, Credential
from kibubu.business.v1.keys_pb2 import RIGHT_PAY_OUT, RIGHT_READ, Right
from kibubu.overdraft.v1 import overdraft_pb2 as pb
from kibubu.overdraft.v1 import overdraft_pb2_grpc
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from kibubu_client.currencies import BY_NUMBER, CURRENCIES
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.records import AMOUNT_MINOR_MAX
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import CommandStatus, PaymentStatus, TransferCode
from node.payments.plan import Leg, derived_id, pack_chain
from node.products.overdraft.jobs import COLLECTION_JOB, has_charged_yesterday
from node.products.overdraft.records import (
    CONSENT,
    LIMIT,
    WRITE_OFF,
    Consent,
    CustomerOverdraft,
    Limit,
    LoanBookPage,
    WriteOff,
    overdraft_of,
    owed_minor,
    read_debt,
)
from node.products.overdraft.terms import CONTROL, TermsVersions, lender_of, terms_now
from node.service.accounts.status import SHUT
from node.service.accounts.sub_accounts import SubAccounts, opening
from node.service.accounts.suspense import find_system_account
from node.service.api_keys.keys import ApiKey
from node.service.approvals.maker_checker_rules import MakerCheckerRules
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.staff_rules import kind_of
from node.service.approvals.summaries import Summary, account_text, money_text
from node.service.operations import parties
from node.service.operations.refusals import RefusedError
from node.service.payments.holdings import funds_minor
from node.service.payments.order import OK
from node.service.product import NodeParts, ProductServicer
from node.service.records.transaction import Transaction
from node.service.rpc.auth import person_of, role_of
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError, UnknownOutcomeError
from node.service.rpc.guard import leader_only
from node.service.rpc.roles import APPROVERS, FINANCE
from node.storage.books.ledger_store import LedgerStore

_ENDED = Limit()  # Unlike a lender's own limit of zero, it names no lender.
_CAUSES: dict[int, str] = {
    pb.CAUSE_UNRECOVERABLE: "it cannot be recovered",
    pb.CAUSE_DEATH: "the customer has died",
    pb.CAUSE_FRAUD: "it results from fraud",
}
LIMITS_IN_CALL_MAX = 1_000
ACCOUNTS_IN_PAGE_MAX = 500
_WRITTEN = (CommandStatus.OK, CommandStatus.EXISTS)


def write_off_commands(
    store: LedgerStore, own: CustomerOverdraft, request_id: int, cause: int, maker: str
) -> list[raft_pb2.Command]:
    """Return the writes of a proposal. Raises InvalidRequestError."""
    if cause not in _CAUSES:
        raise InvalidRequestError("cause: must be unrecoverable, death or fraud")
    if store.rules < ATOMIC_GROUPS:
        raise InvalidRequestError("a node still runs an older release, which has no write-offs; upgrade it first")
    if not own.debt.first:
        raise InvalidRequestError("account_number: this customer owes nothing")
    write_off = WriteOff(
        lender=own.debt.lender or own.lender, debt_account=own.debt_account, drawn_ns=own.debt.drawn_ns,
        amount_minor=own.debt.owed_minor, cause=cause,
    )  # fmt: skip
    return [
        WRITE_OFF.put(own.wallet, write_off, request_id=request_id, author=maker),
        LIMIT.put(own.wallet, _ENDED, request_id=derived_id(request_id, "limit"), author=maker),
    ]


def awaits_lender(store: LedgerStore, wallet: int, lender: int) -> bool:
    """Return whether this lender has set no limit since its debt was written off."""
    write_off = WRITE_OFF.read(store, wallet)
    return write_off is not None and write_off.lender == lender and LIMIT.read(store, wallet) == _ENDED


def _summarise_write_off(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    put = proposed.commands[0].put_document
    wallet, write_off = int(put.key), WRITE_OFF.decode(put.body)
    amounts_minor = write_off.amount_minor, owed_minor(store, write_off.debt_account), funds_minor(store, wallet)
    then, now, balance = (money_text(store.columns.item(wallet, Column.LEDGER), one) for one in amounts_minor)
    return Summary(
        f"Write off the overdraft of {account_text(store, wallet)}, {then} when proposed",
        f"owes {now} to {account_text(store, write_off.lender)}\nhas {balance} in the wallet and savings\n",
        f"the whole debt is written off, because {_CAUSES[write_off.cause]}\nthe limit is zero\n",
    )


def _check_write_off_approval(store: LedgerStore, proposed: raft_pb2.Proposed, now_ns: int) -> None:
    """Wait for the daily run, because a fee that is on its way would begin a new debt."""
    currency = BY_NUMBER[store.columns.item(int(proposed.commands[0].put_document.key), Column.LEDGER)]
    if not has_charged_yesterday(store, currency.letters, now_ns):
        raise InvalidRequestError(
            f"proposal_id: the job {COLLECTION_JOB} has not yet charged yesterday's fees; try again later"
        )


def _complete_write_off(store: LedgerStore, proposed: raft_pb2.Proposed) -> raft_pb2.Proposed:
    """Add the transfer of the present debt, which the checker has seen. Fees and repayments may have changed it."""
    done = raft_pb2.Proposed(commands=proposed.commands)
    record, limit = (one.put_document for one in done.commands)
    write_off = WRITE_OFF.decode(record.body)
    account, currency = write_off.debt_account, BY_NUMBER[store.columns.item(int(record.key), Column.LEDGER)]
    debt = read_debt(store, account, currency.clock)
    if debt.drawn_ns != write_off.drawn_ns:
        raise InvalidRequestError("proposal_id: the debt has ended, or more was borrowed; reject this proposal")
    if store.columns.item(account, Column.FLAGS) & SHUT:
        raise InvalidRequestError(f"proposal_id: the debt account #{account} is frozen; unfreeze it first")
    record.body = WRITE_OFF.encode(replace(write_off, amount_minor=debt.owed_minor))
    limit.ClearField("replaces_version")  # A limit that the lender has set meanwhile ends too.
    control = find_system_account(store, currency.number, CONTROL)
    leg = Leg(account, control, debt.owed_minor, TransferCode.OVERDRAFT_WRITE_OFF, currency.number)
    done.transfers = pack_chain(derived_id(int.from_bytes(done.commands[0].request_id), "write-off"), [leg])
    return done


WRITE_OFF_POLICY = ProposalPolicy(
    "overdraft-write-off", _summarise_write_off, APPROVERS, _check_write_off_approval, _complete_write_off
)


class OverdraftServicer(ProductServicer, overdraft_pb2_grpc.OverdraftServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._maker_checker = MakerCheckerRules(self._store)

    def _overdraft(self, wallet: int) -> CustomerOverdraft:
        return overdraft_of(self._view, wallet, self._view.time_ns())

    def _shown(self, own: CustomerOverdraft) -> pb.Overdraft:
        """A frozen wallet cannot borrow. Exports and lenders must not learn of a freeze, so they do not use this."""
        shown = own.described(self._view.parties)
        if self._store.columns.item(own.wallet, Column.FLAGS) & AccountFlag.FROZEN:
            shown.available_minor = 0
        return shown

    def _is_customer(self, account: int) -> bool:
        return kind_of(self._store, account) == AccountKind.CUSTOMER

    @leader_only
    async def ManageOverdraft(self, request: pb.ManageOverdraftRequest, context: Any) -> pb.ManageOverdraftResponse:
        request_id = id_from_bytes(request.request_id, "request_id")
        if request.action not in pb.Action.values():
            raise InvalidRequestError("action: must be opt in, opt out or unspecified")
        await self._barrier()
        wallet = self._view.parties.customer(request.currency, request.msisdn)
        if not wallet:
            return _response(PaymentStatus.PAYER_NOT_FOUND)
        purpose = b"overdraft %d" % request.action
        outcome = await self._check_pin(request.currency, wallet, request.pin, purpose, request.request_id)
        if outcome.status:
            return _response(PaymentStatus(outcome.status), outcome.pin_tries_left)
        response = _response(await self._choose(wallet, request_id, request.action))
        if not response.status:
            response.overdraft.CopyFrom(self._shown(self._overdraft(wallet)))
        return response

    async def _choose(self, wallet: int, request_id: int, action: int) -> PaymentStatus:
        own, opts_in = self._overdraft(wallet), action == pb.ACTION_OPT_IN
        if not self._is_customer(wallet) or own.terms is None or (opts_in and not own.lender):
            return PaymentStatus.TARIFF_MISSING
        if not action or opts_in == own.has_opted_in:
            return OK
        if opts_in and not own.terms.limit_max_minor:
            return PaymentStatus.TARIFF_MISSING
        if opts_in and self._store.columns.item(wallet, Column.FLAGS) & SHUT:
            return PaymentStatus.PAYER_FROZEN
        if opts_in and not own.debt_account:
            commands = [_control_account(own.currency), opening(self._store, wallet, AccountKind.DEBT, "Overdraft")]
            if any(one.status not in _WRITTEN for one in (await self._admission.submit(commands=commands)).commands):
                return PaymentStatus.REFUSED_BY_LEDGER
        consent = Consent(lender=own.lender, has_opted_in=opts_in)
        command = CONSENT.put(wallet, consent, request_id=derived_id(request_id, f"overdraft {action}", wallet))
        (written,) = (await self._admission.submit(commands=[command])).commands
        return OK if written.status in _WRITTEN else PaymentStatus.REFUSED_BY_LEDGER

    async def GetOverdraft(self, request: pb.GetOverdraftRequest, context: Any) -> pb.GetOverdraftResponse:
        await self._barrier()
        own = self._overdraft(request.account_number) if self._is_customer(request.account_number) else None
        is_known = own is not None and (own.debt_account or own.limit_minor)
        return pb.GetOverdraftResponse(overdraft=self._shown(own) if own and is_known else None)

    async def GetOverdraftTerms(
        self, request: pb.GetOverdraftTermsRequest, context: Any
    ) -> pb.GetOverdraftTermsResponse:
        await self._barrier()
        terms = terms_now(self._view, request.currency)
        if terms is None or not (lender := lender_of(self._store, terms)):
            return pb.GetOverdraftTermsResponse()
        return pb.GetOverdraftTermsResponse(
            lender_name=self._view.parties.name_of(lender), due_days=terms.due_days, cost_max_bps=terms.cost_max_bps
        )

    @leader_only
    async def ProposeWriteOff(self, request: pb.ProposeWriteOffRequest, context: Any) -> pb.ProposeWriteOffResponse:
        request_id, maker = id_from_bytes(request.request_id, "request_id"), person_of(context.auth_context())
        await self._barrier()
        if not self._is_customer(request.account_number):
            raise InvalidRequestError("account_number: must be a customer's wallet")
        own = self._overdraft(request.account_number)
        commands = write_off_commands(self._store, own, request_id, request.cause, maker)
        proposal = await self._proposals.propose(WRITE_OFF_POLICY, maker, commands)
        return pb.ProposeWriteOffResponse(proposal_id=proposal.request_id)

    async def GetLoanBook(self, request: pb.GetLoanBookRequest, context: Any) -> pb.GetLoanBookResponse:
        if request.currency not in CURRENCIES:
            raise InvalidRequestError("currency: must be a known currency code")
        if not 0 <= request.from_time_ns < request.to_time_ns:
            raise InvalidRequestError("to_time_ns: must be later than from_time_ns, which must not be negative")
        await self._barrier()
        try:
            lenders = set() if _is_staff(request, context) else self._own_lenders(request)
        except RefusedError as error:
            return pb.GetLoanBookResponse(refusal=error.refusal)
        return await LoanBookPage(self._view, request, lenders).read()

    def _own_lenders(self, request: pb.GetLoanBookRequest) -> set[int]:
        """Return the API key's accounts that any terms have named as the lender. Raises RefusedError if none."""
        key = parties.key_of(self._parts.keys, request.credential)
        parties.require(key, RIGHT_READ)
        lenders = self._view.cached(TermsVersions).lenders(request.currency)
        if not (own := {one for one in lenders if parties.own_account(key, one) is not None}):
            raise _forbidden("this API key does not have a lender's account")
        return own

    def _lenders_key(self, credential: Credential, lender: int, right: Right.ValueType) -> ApiKey:
        """Raises RefusedError."""
        key = parties.key_of(self._parts.keys, credential)
        parties.require(key, right)
        if parties.own_account(key, lender) is None:
            raise _forbidden("this API key does not have the lender's account")
        return key

    @leader_only
    async def SetOverdraftLimits(
        self, request: pb.SetOverdraftLimitsRequest, context: Any
    ) -> pb.SetOverdraftLimitsResponse:
        if len(request.limits) > LIMITS_IN_CALL_MAX:
            raise InvalidRequestError(f"limits: must have at most {LIMITS_IN_CALL_MAX} rows")
        await self._barrier()
        terms = terms_now(self._view, request.currency)
        lender = lender_of(self._store, terms)
        try:
            author, most_minor = self._authority(request, lender, context)
        except RefusedError as error:
            return pb.SetOverdraftLimitsResponse(refusal=error.refusal)
        if terms is None or not lender:
            raise InvalidRequestError("currency: no overdraft is offered in this currency")
        limits, problems = self._checked(request, lender, min(terms.limit_max_minor, most_minor))
        if problems:
            return pb.SetOverdraftLimitsResponse(problems=problems)
        transaction = Transaction(self._store, self._view.time_ns(), author)
        for wallet, limit_minor in limits.items():
            transaction.put_if_changed(LIMIT, wallet, Limit(lender=lender, limit_minor=limit_minor))
        if not request.validate_only and not await transaction.commit(self._admission):
            raise UnknownOutcomeError("another call changed some of these limits at the same time; retry")
        return pb.SetOverdraftLimitsResponse(changed=transaction.savepoint())

    def _authority(self, request: pb.SetOverdraftLimitsRequest, lender: int, context: Any) -> tuple[str, int]:
        """Return who sets the limits, and the highest that they may set. Raises RefusedError.

        A limit lets money leave the lender's account, so it must not get around the restrictions on pay-outs.
        """
        if not request.HasField("credential") and role_of(context.auth_context()) == "operator":
            if self._maker_checker.of_api_key():
                raise _forbidden("the lender's API key is needed while maker-checker is on")
            return person_of(context.auth_context()), AMOUNT_MINOR_MAX
        key = self._lenders_key(request.credential, lender, RIGHT_PAY_OUT)
        if request.currency in key.daily_max_minor:
            raise _forbidden("this API key has a daily limit, which draws would get around")
        above_minor = key.by_account_number[lender].approval_above_minor
        return key.key_id, AMOUNT_MINOR_MAX if above_minor is None else above_minor

    def _checked(
        self, request: pb.SetOverdraftLimitsRequest, lender: int, limit_max_minor: int
    ) -> tuple[dict[int, int], list[pb.LimitProblem]]:
        limits, problems, ledger = dict[int, int](), [], CURRENCIES[request.currency].number
        for index, row in enumerate(request.limits):
            by_phone = self._view.parties.customer(request.currency, row.msisdn) if row.msisdn else 0
            wallet, field = (row.account_number, "account_number") if row.account_number else (by_phone, "msisdn")
            rule = ""
            if not self._is_customer(wallet) or self._store.columns.item(wallet, Column.LEDGER) != ledger:
                rule = f"must be a customer's {'ID' if row.account_number else 'phone number'}"
            elif row.msisdn and by_phone != wallet:
                field, rule = "msisdn", "must be the present number of the customer with this ID, or be left out"
            elif wallet in limits:
                rule = "must not be listed twice"
            elif not 0 <= row.limit_minor <= limit_max_minor:
                field, rule = "limit", f"must be from 0 to {CURRENCIES[request.currency].text(limit_max_minor)}"
            elif row.limit_minor and awaits_lender(self._store, wallet, lender):
                field = "limit"
                rule = "must be 0, because this customer's debt was written off; after that it can be raised again"
            if rule:
                problems.append(pb.LimitProblem(index=index, field=field, rule=rule))
            limits[wallet] = row.limit_minor
        return limits, problems

    async def ListOverdrafts(self, request: pb.ListOverdraftsRequest, context: Any) -> pb.ListOverdraftsResponse:
        if request.currency not in CURRENCIES:
            raise InvalidRequestError("currency: must be a known currency code")
        await self._barrier()
        terms = terms_now(self._view, request.currency)
        lender = lender_of(self._store, terms)
        is_staff = _is_staff(request, context)
        try:
            if not is_staff:
                self._lenders_key(request.credential, lender, RIGHT_READ)
        except RefusedError as error:
            return pb.ListOverdraftsResponse(refusal=error.refusal)
        response = await self._page(request, 0 if is_staff else lender)
        if terms is not None and lender:
            response.limit_max_minor, response.lender_name = terms.limit_max_minor, self._view.parties.name_of(lender)
            response.lender_available_minor = self._view.history.available_minor(lender)
        return response

    async def _page(self, request: pb.ListOverdraftsRequest, only_lender: int) -> pb.ListOverdraftsResponse:
        index, ledger = self._view.cached(SubAccounts), CURRENCIES[request.currency].number
        accounts, after = index.page(AccountKind.DEBT, ledger, request.after_account_number, ACCOUNTS_IN_PAGE_MAX)
        response = pb.ListOverdraftsResponse(next_after_account_number=after)
        for wallet, account in zip(index.owners_of(accounts).tolist(), accounts.tolist(), strict=True):
            if request.only_debts and not owed_minor(self._store, account):
                continue
            own = self._overdraft(wallet)
            if own.write_off and only_lender not in (0, own.write_off.value.lender):
                own = replace(own, write_off=None)
            is_in_use = own.debt.first or own.has_opted_in or own.write_off
            if is_in_use and only_lender in (0, own.debt.lender or own.lender):
                response.overdrafts.append(own.described(self._view.parties))
            await asyncio.sleep(0)  # Payments must not wait for a page of histories.
        return response


def _forbidden(sentence: str) -> RefusedError:
    return RefusedError(REASON_FORBIDDEN, parties.CREDENTIAL, sentence)


def _is_staff(request: pb.ListOverdraftsRequest | pb.GetLoanBookRequest, context: Any) -> bool:
    return not request.HasField("credential") and role_of(context.auth_context()) in ("operator", FINANCE)


def _control_account(currency: str) -> raft_pb2.Command:
    """Return the command that opens the other side of all debts. It may be overdrawn. A repeat changes nothing."""
    ledger, handle = CURRENCIES[currency].number, raft_pb2.AccountHandle(key="system", value=f"{currency}/{CONTROL}")
    new = raft_pb2.CreateAccount(ledger=ledger, kind=AccountKind.DEBT, name="Overdrafts owed", handles=[handle])
    return raft_pb2.Command(request_id=derived_id(ledger, "overdraft control").to_bytes(16, "big"), create_account=new)


def _response(status: PaymentStatus, tries_left: int = 0) -> pb.ManageOverdraftResponse:
    return pb.ManageOverdraftResponse(status=status, status_name=status.name.lower(), pin_tries_left=tries_left)
