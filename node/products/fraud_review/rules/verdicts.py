"""Decides held payments.

The verdict is applied once as many different analysts agree as the amount requires. The opinion that completes their
number and the verdict's transfers are one atomic group. A retry is safe, because the IDs of those transfers are derived
from the payment's ID.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from node.ledger.columns import AccountKind, Column
from node.ledger.records import Records
from node.payments.kinds import terms_of
from node.payments.plan import pack_chain_verdict, pack_verdict
from node.service.approvals.maker_checker import State, approvers_missing
from node.service.approvals.reservations import end_reservation, state_of
from node.service.fraud.thresholds import Thresholds
from node.service.payments import screening
from node.service.payments.fraud_reports import report_disputing
from node.service.payments.waits import with_reservation
from node.service.records.codecs import ID_KEY, plain_json
from node.service.records.record_type import RecordType
from node.service.records.transaction import Transaction
from node.service.rpc.admission import Admission
from node.service.rpc.auth import is_same_person
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.storage.books.ledger_store import LedgerStore, StoredPayment
from node.storage.books.reservations import HeldChain

OPINIONS_MAX = 20
RELEASE, REFUSE = "release", "refuse"


class Opinion(NamedTuple):
    analyst: str
    verdict: str  # RELEASE or REFUSE
    comment: str


OPINIONS = RecordType("review", ID_KEY, plain_json(list[Opinion]))  # each analyst's latest opinion, by payment ID


class Decided(NamedTuple):
    missing: int  # how many more analysts must agree
    reply: Records | None  # the ledger's reply to the verdict, once no analyst is missing


class Verdicts:
    def __init__(self, store: LedgerStore, admission: Admission, thresholds: Callable[[], Thresholds]) -> None:
        self._store = store
        self._admission = admission
        self._thresholds = thresholds

    async def decide(self, stored: StoredPayment | HeldChain, payment_id: int, opinion: Opinion) -> Decided:
        """Store the opinion, and apply the verdict if enough analysts agree. Raises a ServiceError.

        If the payment no longer waits, no opinion is stored and the ledger replies with the first verdict.
        """
        # The opinions must not change before the verdict applies, so wait for unapplied ones and keep to this term.
        # A refused group would use up the verdict's IDs, and before ATOMIC_GROUPS the verdict would apply anyway.
        name = OPINIONS.name, OPINIONS.key(payment_id)
        await self._admission.wait_for_commands(lambda one: (one.put_document.kind, one.put_document.key) == name)
        term, releases = self._admission.ready_term, opinion.verdict == RELEASE
        transaction = Transaction(self._store, self._store.last_timestamp_ns, opinion.analyst)
        if state_of(self._store, stored) is State.PENDING:
            if not isinstance(stored, HeldChain):
                self._check_payment(stored, releases=releases)
            if opinion not in (opinions := transaction.read(OPINIONS, payment_id) or []):
                transaction.put(OPINIONS, payment_id, opinions := with_opinion(opinions, opinion))
            agreeing = [one.analyst for one in opinions if one.verdict == opinion.verdict]
            if missing := approvers_missing(analysts_needed(self._thresholds(), stored), agreeing):
                if not await transaction.commit(self._admission):
                    raise NotAppliedError("another analyst is deciding this payment; nothing was applied, so try again")
                return Decided(missing, None)
        transfers = verdict_of(stored, payment_id, opinion.analyst.encode(), release=releases)
        if releases and not isinstance(stored, HeldChain):
            transfers = with_reservation(self._store, transfers, stored.transfers)
        return Decided(0, await end_reservation(self._store, self._admission, transfers, transaction, term))

    def _check_payment(self, stored: StoredPayment, *, releases: bool) -> None:
        """Raise InvalidRequestError if the payment cannot get this verdict.

        Earlier releases also held payments for cash, goods or airtime, whose customer has left since. The kind of a
        payment request does not say whether a shop or a biller made it, so the payee's account decides.
        """
        record = stored.record
        is_bill = self._store.columns[int(record["payee_account"]), Column.KIND] == AccountKind.PAYBILL
        if releases and terms_of(int(record["kind"]), int(record["signer"])).hands_over_at_once and not is_bill:
            raise InvalidRequestError(
                "verdict: must be refuse, because this payment was for cash, goods or airtime that the "
                "customer did not receive while it was held"
            )
        if screening.names_blocked_person(self._store, stored):
            raise InvalidRequestError("payment_id: this payment cannot be decided while one of its parties is frozen")
        if releases and (number := report_disputing(self._store, stored)):
            raise InvalidRequestError(f"verdict: must be refuse, unless fraud report {number} is rejected first")


def with_opinion(opinions: list[Opinion], opinion: Opinion) -> list[Opinion]:
    """Add an opinion, in place of the analyst's earlier one. Raises InvalidRequestError."""
    kept = [one for one in opinions if not is_same_person(one.analyst, opinion.analyst)]
    if len(kept) >= OPINIONS_MAX:
        raise InvalidRequestError(f"analyst: at most {OPINIONS_MAX} analysts may give an opinion on one payment")
    return [*kept, opinion]


def verdict_of(stored: StoredPayment | HeldChain, payment_id: int, analyst: bytes, *, release: bool) -> bytes:
    """Return the packed transfers that end the hold."""
    if isinstance(stored, HeldChain):
        return pack_chain_verdict(stored.ids, analyst, release=release)
    leg = stored.transfers[0]
    first_id = int(leg["id_hi"]) << 64 | int(leg["id_lo"])
    return pack_verdict(payment_id, len(stored.legs), analyst, release=release, first_id=first_id)


def analysts_needed(thresholds: Thresholds, stored: StoredPayment | HeldChain) -> int:
    """Return how many analysts must agree. A chain in several currencies gets the lowest of their limits."""
    if isinstance(stored, HeldChain):
        held_minor, ledgers = stored.total_minor, set(stored.records["ledger"].tolist())
    else:
        held_minor, ledgers = int(stored.record["amount_minor"]), {int(stored.record["ledger"])}
    return 2 if held_minor > min(map(thresholds.one_analyst_max_minor, ledgers)) else 1
