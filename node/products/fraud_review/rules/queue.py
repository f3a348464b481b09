"""Describes held and waiting payments to fraud analysts, with their parties' history and recent counterparties."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

import numpy as np
from kibubu.payments.v1 import payments_pb2
from kibubu.review.v1 import review_pb2

from kibubu_client.currencies import BY_NUMBER
from kibubu_client.default_amounts import KES_REFERENCE_MINOR, reference_minor
from node.ledger import layout
from node.ledger.columns import AccountKind, Column
from node.ledger.features import FEATURE_NAMES
from node.ledger.layout import P_AMOUNT, P_CODE, P_DEBIT, P_EXPIRES_NS, P_LEDGER, P_REF
from node.ledger.records import (
    SCORING_DECISION_MASK,
    SCORING_PPM_MASK,
    SCORING_PPM_SHIFT,
    SCORING_REASON_SHIFT,
    Records,
    TransferFlag,
    asked_id,
    leg_id,
    reference_of,
)
from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode
from node.ledger.tiers import NS
from node.payments.plan import VERDICT_LEG
from node.payments.tariffs import Tariffs
from node.products.fraud_review.rules.verdicts import OPINIONS, REFUSE, RELEASE, analysts_needed
from node.protection import REPORTERS_REASON
from node.service.approvals.maker_checker import ApprovalRequest, Policy, State, id_in
from node.service.approvals.reservations import REVIEW_STATES, letters_of, reserved_payment, review_party, state_of
from node.service.approvals.summaries import payment_text
from node.service.fraud.rules import RULE_REASON_FIRST, Rule
from node.service.fraud.thresholds import Thresholds, thresholds_in_force
from node.service.limits import REVIEW_HISTORY_MAX, REVIEW_NEIGHBOUR_HISTORY_MAX, REVIEW_NEIGHBOURS_MAX
from node.service.operations.paging import paced
from node.service.payments import screening, waits
from node.service.payments.history import id_of, payment_id_of
from node.service.payments.parties import outside_party
from node.service.payments.view import LedgerView
from node.service.records.codecs import ID_KEY
from node.service.rpc.roles import ANALYST
from node.storage.books.ledger_store import LedgerStore, StoredPayment, StoredTransfer
from node.storage.books.reservations import HeldChain

_VERDICTS = {RELEASE: review_pb2.VERDICT_RELEASE, REFUSE: review_pb2.VERDICT_REFUSE}
_PRINCIPALS = (TransferCode.PRINCIPAL, TransferCode.AIRTIME)
_FEE_CODES = (TransferCode.FEE, TransferCode.EXCISE_DUTY, TransferCode.COMMISSION)
_UNLINKED_CODES = (*_FEE_CODES, TransferCode.PROTECTION_WAIT)
_OPERATOR_KINDS = (AccountKind.ISSUANCE, AccountKind.FEE_REVENUE, AccountKind.EXCISE_DUTY, AccountKind.AIRTIME)


class ReviewQueue:
    def __init__(self, store: LedgerStore, tariffs: Tariffs, thresholds: Callable[[], Thresholds]) -> None:
        self._store = store
        self._thresholds = thresholds
        self._tariffs = tariffs

    async def waiting(self, limit: int, skip: int = 0) -> tuple[list[review_pb2.HeldPayment], int]:
        """Return the oldest held payments after the first `skip`, and an upper bound of their total number."""
        references = self._store.waiting_references(_PRINCIPALS, held=True, timed=True)
        found, others = list[StoredPayment | HeldChain](), 0
        async for reference in paced(references):
            if len(found) >= skip + limit:
                break
            if (stored := _held_at(self._store, reference)) is not None:
                found.append(stored)
            else:
                others += 1
        return [*map(self.describe, found[skip:])], len(references) - others

    def held(self, number: int) -> StoredPayment | HeldChain | None:
        return _held(self._store, number)

    def state(self, stored: StoredPayment | HeldChain) -> review_pb2.ReviewState.ValueType:
        return REVIEW_STATES[state_of(self._store, stored)]

    @staticmethod
    def parties(stored: StoredPayment | HeldChain) -> tuple[int, int]:
        """Return the account numbers of the payer and the payee."""
        if isinstance(stored, HeldChain):
            record = stored.records[_riskiest(stored)]
            return int(record["debit_account"]), int(record["credit_account"])
        return int(stored.record["payer_account"]), int(stored.record["payee_account"])

    def describe(self, stored: StoredPayment | HeldChain) -> review_pb2.HeldPayment:
        """A chain of raw transfers is shown as its riskiest member, with the payer's other transfers as the fee."""
        record, number, shown_id, expire_ns = _facts_of(stored)
        payer, payee = self.parties(stored)
        held = review_pb2.HeldPayment(
            payment_id=shown_id.to_bytes(16, "big"),
            state=self.state(stored),
            held_time_ns=stored.timestamp_ns,
            expire_time_ns=expire_ns,
            payer=review_party(self._store, payer),
            payee=review_party(self._store, payee),
            amount_minor=int(record["amount_minor"]),
            currency=self._tariffs.currency_of(int(record["ledger"])),
            analyst=_analyst(self._store, number, state_of(self._store, stored)),
            analysts_needed=analysts_needed(self._thresholds(), stored),
        )
        for one in OPINIONS.read(self._store, number) or ():
            held.opinions.add(verdict=_VERDICTS[one.verdict], analyst=one.analyst, comment=one.comment)
        if isinstance(stored, HeldChain):
            scoring, sent = int(record["scoring"]), stored.records[stored.records["debit_account"] == payer]
            held.fee_minor = sum(sent["amount_minor"].tolist()) - held.amount_minor
            held.decision = scoring & SCORING_DECISION_MASK
            held.score_ppm = scoring >> SCORING_PPM_SHIFT & SCORING_PPM_MASK
            held.model_version, held.thresholds_version = version_text(stored.model_version), stored.thresholds_version
            reasons = [scoring >> SCORING_REASON_SHIFT]
        else:
            held.kind, held.fee_minor = int(record["kind"]), int(record["fee_minor"])
            held.decision, held.score_ppm = int(record["decision"]), int(record["score_ppm"])
            held.question, held.answer = payments_pb2.Question.ValueType(int(record["question"])), int(record["answer"])
            held.model_version = version_text(int(record["model_version"]))
            held.thresholds_version = int(record["thresholds_version"])
            reasons = [int(record[name]) for name in ("reason_1", "reason_2", "reason_3")]
        held.reasons.extend(_reason(one) for one in reasons if one)
        return held

    def history(self, account: int) -> list[review_pb2.HistoryItem]:
        """Return an account's recent payments, newest first. A posted reservation has the post's time.

        Fees have no item of their own, but each balance is the one after the payment's fee and commission.
        """
        last_legs: dict[tuple[int, int, int], StoredTransfer] = {}  # by `_payment_key`
        moved: dict[tuple[int, int], StoredTransfer] = {}  # by the ID of the pending transfer
        rows: list[tuple[StoredTransfer, StoredTransfer]] = []
        for stored in self._store.statement(account, 0, REVIEW_HISTORY_MAX):
            record = stored.record
            flags = int(record["flags"])
            if flags & TransferFlag.POST:
                moved[int(record["pending_id_lo"]), int(record["pending_id_hi"])] = stored
            elif not flags & TransferFlag.VOID and int(record["code"]) != TransferCode.PROTECTION_WAIT:
                end = moved.get((int(record["id_lo"]), int(record["id_hi"])), stored)
                if int(record["code"]) not in _FEE_CODES:
                    rows.append((stored, end))
                elif record["group_id_lo"] or record["group_id_hi"]:
                    last_legs.setdefault(_payment_key(stored), end)
        rows.sort(key=lambda row: (row[1].position, row[1].offset), reverse=True)
        items = [self._item(stored, end, account) for stored, end in rows]
        for item, (stored, end) in zip(items, rows, strict=True):
            last = max(end, last_legs.get(_payment_key(stored), end), key=lambda one: (one.position, one.offset))
            side = "debit" if int(last.record["debit_account"]) == account else "credit"
            item.balance_after_minor = int(last.outcome[f"{side}_balance_minor"])
        return items

    def _item(self, stored: StoredTransfer, end: StoredTransfer, account: int) -> review_pb2.HistoryItem:
        """Describe one transfer. `end` is the transfer that posted it, or the transfer itself."""
        record = stored.record
        is_debit = int(record["debit_account"]) == account
        other = int(record["credit_account" if is_debit else "debit_account"])
        profile = self._store.profile(other)
        is_reserved = end is stored and bool(int(record["flags"]) & TransferFlag.PENDING)
        # It may have been posted since the page was read, and is then neither pending nor returned.
        ended = self._store.pending_end(reference_of(stored.position, stored.offset)) if is_reserved else 0
        return review_pb2.HistoryItem(
            timestamp_ns=end.timestamp_ns,
            amount_minor=int(end.record["amount_minor"]),
            is_debit=is_debit,
            other_account=other,
            other_name=profile.name if profile is not None else "",
            is_pending=is_reserved and not ended,
            came_back=ended in (layout.VOIDED, layout.EXPIRED),
        )


class FraudPolicy(Policy):
    """The approval policy of held payments, which have no maker. The thresholds set how many analysts must agree."""

    name, roles = "fraud", frozenset({ANALYST})

    def find(self, store: LedgerStore, request_id: str) -> ApprovalRequest | None:
        stored = _held(store, id_in(request_id))
        return _request_of(store, stored, thresholds_in_force(store)()) if stored is not None else None

    def pending(self, store: LedgerStore, now_ns: int) -> Iterator[ApprovalRequest]:
        held = (_held_at(store, one) for one in store.waiting_references(_PRINCIPALS, held=True, timed=True))
        thresholds = thresholds_in_force(store)()
        return (_request_of(store, one, thresholds) for one in held if one is not None)

    def count(self, store: LedgerStore, now_ns: int) -> int:
        references = store.waiting_references(_PRINCIPALS, held=True, timed=True)
        return sum(_held_at(store, one) is not None for one in references)


FRAUD = FraudPolicy()


def version_text(model_version: int) -> str:
    return f"{model_version:08x}" if model_version else ""


def _facts_of(stored: StoredPayment | HeldChain) -> tuple[Records, int, int, int]:
    """Return the record that stands for a hold, its ID in the ledger, the ID that clients know, and its expiry."""
    if isinstance(stored, HeldChain):
        record, first_id = stored.records[_riskiest(stored)], stored.ids[0]
        return record, first_id, first_id, stored.timestamp_ns + int(record["timeout_s"]) * NS
    expire_ns = stored.timestamp_ns + int(stored.transfers[0]["timeout_s"]) * NS
    return stored.record, id_of(stored), asked_id(stored.record), expire_ns


def _request_of(store: LedgerStore, stored: StoredPayment | HeldChain, thresholds: Thresholds) -> ApprovalRequest:
    record, number, shown_id, expire_ns = _facts_of(stored)
    state, opinions = state_of(store, stored), OPINIONS.read(store, number) or []
    money = payment_text(store, int(record["ledger"]), int(record["amount_minor"]), *ReviewQueue.parties(stored))
    return ApprovalRequest(
        request_id=ID_KEY(shown_id), summary=f"Release {money}", maker="", create_time_ns=stored.timestamp_ns,
        expire_time_ns=expire_ns, state=state,
        approvers=tuple(one.analyst for one in opinions if one.verdict == RELEASE),
        approvers_needed=analysts_needed(thresholds, stored), checker=_analyst(store, number, state),
        decision=store.lookup_transfer(leg_id(number, VERDICT_LEG)),
        comment="; ".join(one.comment for one in opinions if one.verdict == REFUSE and one.comment),
    )  # fmt: skip


def _held(store: LedgerStore, number: int) -> StoredPayment | HeldChain | None:
    """Return the held payment with this ID, or the held chain of raw transfers that contains it, in any state."""
    if (payment := reserved_payment(store, number, PaymentStatus.HELD_FOR_REVIEW)) is not None:
        return payment
    transfer = store.lookup_transfer(number) if number else None
    return store.held_chain(reference_of(transfer.position, transfer.offset)) if transfer is not None else None


def _held_at(store: LedgerStore, reference: int) -> StoredPayment | HeldChain | None:
    """Return the held payment or chain that starts at this transfer, or None if analysts cannot decide it."""
    if (chain := store.held_chain(reference)) is not None:
        return chain if reference == chain.first_reference else None
    held = reserved_payment(store, payment_id_of(store.transfer_at(reference)), PaymentStatus.HELD_FOR_REVIEW)
    return None if held is None or screening.names_blocked_person(store, held) else held


def _analyst(store: LedgerStore, number: int, state: State) -> str:
    """Return who decided. If a manual transfer had taken the verdict's ID, it is the author of the last opinion."""
    verdict = store.lookup_transfer(leg_id(number, VERDICT_LEG))
    if verdict is None:
        return ""
    if int(verdict.record["code"]) == TransferCode.VERDICT:
        narrative = bytes(verdict.record["narrative"]).rstrip(b"\0").decode(errors="replace")
        return narrative.partition(":")[2] if not int(verdict.outcome["status"]) else ""
    opinions = OPINIONS.read(store, number)
    return opinions[-1].analyst if opinions and state in (State.APPROVED, State.REJECTED) else ""


def _payment_key(leg: StoredTransfer) -> tuple[int, int, int]:
    return leg.position, int(leg.record["group_id_lo"]), int(leg.record["group_id_hi"])


def _riskiest(chain: HeldChain) -> int:
    return int((chain.records["scoring"] >> SCORING_PPM_SHIFT & SCORING_PPM_MASK).argmax())


def _reason(number: int) -> str:
    """Return the name of the model feature or fraud rule that a reason code stands for."""
    if number > REPORTERS_REASON:
        return "payee_reporters"
    if number >= RULE_REASON_FIRST:
        known = number - RULE_REASON_FIRST < len(Rule)
        return "rule_" + (Rule(number - RULE_REASON_FIRST).name.lower() if known else str(number))
    return FEATURE_NAMES[number - 1] if number <= len(FEATURE_NAMES) else f"feature_{number}"


class WaitingPayments:
    """Describes to fraud analysts the payments that customer protection makes wait.

    The list has only what a report can stop, so it leaves out remittances within the cluster. It also leaves out
    vouchers, because all unredeemed ones would have to be read, and money at tills and paybills.
    """

    def __init__(self, view: LedgerView, queue: ReviewQueue) -> None:
        self._view, self._store, self._queue = view, view.store, queue

    async def page(self, size: int, skip: int) -> review_pb2.ListWaitingPaymentsResponse:
        store, past, found = self._store, self._view.history, dict[int, tuple[StoredPayment, int]]()
        async for reference, code, expires_ns in paced(self._reservations()):
            if len(found) > skip + size:
                break
            leg = store.transfer_at(reference)
            if not (waits.is_of_wait(store, leg) or int(leg.record["reference"]) >> 32 == waits.MARK):
                continue
            if (stored := past.payment(payment_id_of(leg))) is not None and _can_be_stopped(stored):
                until_ns = expires_ns if code == waits.CODE else waits.due_ns(store, stored)
                if until_ns > self._view.time_ns():
                    found[id_of(stored)] = stored, until_ns
        payments = [self._described(*one) async for one in paced([*found.values()][skip : skip + size])]
        return review_pb2.ListWaitingPaymentsResponse(payments=payments, total=len(found))

    def find(self, payment_id: int) -> review_pb2.HeldPayment | None:
        if (stored := self._view.history.payment(payment_id)) is None or not _can_be_stopped(stored):
            return None
        until_ns = waits.ends_ns(self._store, stored, self._view.time_ns())
        return self._described(stored, until_ns) if until_ns else None

    def _reservations(self) -> list[list[int]]:
        """Return the reference, code and expiry of each reservation that may be a wait.

        The most valuable is first, so that a flood of small payments cannot hide it.
        """
        inside = self._store.waiting_rows((waits.CODE,), timed=True)
        in_wallets = inside[self._store.columns[inside[:, P_DEBIT], Column.KIND] == AccountKind.CUSTOMER]
        rows = np.concatenate([in_wallets, self._store.waiting_rows((TransferCode.PRINCIPAL,), timed=False)])
        ledgers, ledger_of_row = np.unique(rows[:, P_LEDGER], return_inverse=True)
        units = [
            reference_minor(BY_NUMBER[one]) if one in BY_NUMBER else KES_REFERENCE_MINOR for one in ledgers.tolist()
        ]
        order = np.lexsort((rows[:, P_REF], -rows[:, P_AMOUNT] / np.array(units)[ledger_of_row]))
        reservations: list[list[int]] = rows[order][:, [P_REF, P_CODE, P_EXPIRES_NS]].tolist()
        return reservations

    def _described(self, stored: StoredPayment, until_ns: int) -> review_pb2.HeldPayment:
        payment = self._queue.describe(stored)
        payment.state, payment.expire_time_ns = review_pb2.REVIEW_STATE_WAITING, until_ns
        if (party := outside_party(self._store, stored)) is not None:
            name = ", ".join(filter(None, (party.name, party.institution_name)))
            payment.payee.CopyFrom(review_pb2.Party(name=name, handle=party.number))
        return payment


def _can_be_stopped(stored: StoredPayment) -> bool:
    return int(stored.record["kind"]) != PaymentKind.REMITTANCE or waits.waits_with_payer(stored)


def links_around(store: LedgerStore, payer: int, payee: int) -> list[review_pb2.Link]:
    """Return the total paid between each pair of accounts in each direction, largest first.

    An analyst can see, for example, that a payee collects from strangers, or that both parties use the same shop.
    """
    transfers = _transfers(store, (payer, payee), REVIEW_HISTORY_MAX)
    shown = {payer, payee}
    for account in (payer, payee):
        shown |= _neighbours(store, transfers.values(), account, REVIEW_NEIGHBOURS_MAX)
    transfers |= _transfers(store, shown - {payer, payee}, REVIEW_NEIGHBOUR_HISTORY_MAX)
    links: dict[tuple[int, int], review_pb2.Link] = {}
    for stored in transfers.values():
        debit, credit = int(stored.record["debit_account"]), int(stored.record["credit_account"])
        if debit not in shown or credit not in shown:
            continue
        currency = letters_of(int(stored.record["ledger"]))
        new = review_pb2.Link(from_account=debit, to_account=credit, currency=currency)
        link = links.setdefault((debit, credit), new)
        link.payments += 1
        link.amount_minor += int(stored.record["amount_minor"])
        link.last_time_ns = max(link.last_time_ns, stored.timestamp_ns)
    for link in links.values():
        link.from_name, link.to_name = _party_name(store, link.from_account), _party_name(store, link.to_account)
    return sorted(links.values(), key=lambda link: -link.amount_minor)


def _transfers(store: LedgerStore, accounts: Iterable[int], limit: int) -> dict[tuple[int, int], StoredTransfer]:
    """Return the accounts' recent transfers by ID, without fees, duties, commissions, posts and voids."""
    return {
        (int(stored.record["id_hi"]), int(stored.record["id_lo"])): stored
        for account in accounts
        for stored in store.statement(account, 0, limit)
        if int(stored.record["code"]) not in _UNLINKED_CODES
        and not int(stored.record["flags"]) & (TransferFlag.POST | TransferFlag.VOID)
    }


def _neighbours(store: LedgerStore, transfers: Iterable[StoredTransfer], account: int, limit: int) -> set[int]:
    """Return the account's latest counterparties, except the operator's own accounts, which everyone deals with."""
    found: list[int] = []
    for stored in sorted(transfers, key=lambda one: -one.timestamp_ns):
        pair = int(stored.record["debit_account"]), int(stored.record["credit_account"])
        if account in pair:
            other = pair[0] if pair[1] == account else pair[1]
            if other not in found and int(store.columns[other, Column.KIND]) not in _OPERATOR_KINDS:
                found.append(other)
    return set(found[:limit])


def _party_name(store: LedgerStore, account: int) -> str:
    profile = store.profile(account)
    return profile.name if profile is not None and profile.name else f"account {account}"
