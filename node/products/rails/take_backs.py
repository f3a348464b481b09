"""The record of an incoming payment that needs staff, and the transfers that return its money to the partner.

The ledger books only what the payee still holds. The rest is the shortfall: the amount by which the partner's books
differ from ours until staff settle it. These records are rare, so a leader can read all of them.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import count, takewhile

from kibubu.feed.v1 import feed_pb2
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from kibubu_client.bank_references import narrative_of
from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountKind
from node.ledger.records import leg_id
from node.ledger.statuses import TransferCode
from node.payments.plan import LEGS_MAX, Leg, derived_id, pack_chain
from node.products.rails import routes
from node.products.rails.incoming_states import Facts, allocation_of, facts_of_attempt, standing_of
from node.products.rails.kinds import BUSINESS_KINDS
from node.service.payments import manual_debits
from node.service.payments.history import payment_id_of
from node.service.payments.holdings import sources_of
from node.service.payments.view import LedgerView
from node.service.records.codecs import ID_KEY, TEXT, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always, never
from node.storage.books.ledger_store import LedgerStore, StoredTransfer


class Review(JsonRecord, frozen=True, kw_only=True):
    currency: str = ""
    is_open: bool = False  # until staff settle it
    is_overdue: bool = False  # a provisional credit, until it is credited or cancelled
    claims: tuple[tuple[str, int], ...] = ()  # the ID and amount of each take-back; 0 rejects the whole payment
    doubts: tuple[tuple[str, int], ...] = ()  # likewise, of the messages that moved no money
    tried_minor: int = 0  # the claimed amount at the last automatic recovery
    recovered_minor: int = 0
    settled_minor: int = 0  # recovered, written off, or corrected by hand
    doubted_minor: int = 0  # the sum of the doubts since staff last closed the review
    chains: tuple[str, ...] = ()  # the hexadecimal IDs of the transfer chains that returned money
    detail: str = ""  # the partner's last message, or the evidence that staff gave

    def claimed_minor(self, facts: Facts) -> int:
        amounts = [minor for _, minor in self.claims]
        return max(sum(amounts), facts.amount_minor if 0 in amounts else 0)

    def shortfall_minor(self, facts: Facts) -> int:
        return self.claimed_minor(facts) - self.settled_minor + self.doubted_minor if self.is_open else 0

    def owed_minor(self, facts: Facts) -> int:
        """Return what may still be taken from the payee, who never loses more than was credited."""
        claimed_minor = min(self.claimed_minor(facts), facts.amount_minor) if self.currency == facts.currency else 0
        return max(claimed_minor - self.settled_minor, 0)


REVIEW = RecordType("incoming-review", ID_KEY, versioned_json(Review), is_finished=never)  # by incoming ID
RECOVERY = RecordType("incoming-recovery", ID_KEY, TEXT, is_finished=always)  # the chain of an automatic recovery


def open_reviews(store: LedgerStore, after_key: str = "") -> Iterator[tuple[int, Review]]:
    for one in (one for page in REVIEW.pages(store, after_key) for one in page):
        if (review := one.value).is_open or review.is_overdue:
            yield int(one.key, 16), review


def source_of(store: LedgerStore, facts: Facts) -> int:
    """Return the account that the money came from."""
    name = "issuance" if facts.is_trust_deposit else routes.ACCOUNT_PREFIX + facts.partner
    return routes.system_account(store, facts.currency, name)


def recovering(view: LedgerView, facts: Facts, review: Review) -> tuple[Review, bytes]:
    """Return the review and the transfers that take what is owed from whoever got the money, without borrowing."""
    standing, owed_minor, chain_id, parts = standing_of(view, facts), review.owed_minor(facts), 0, {}
    holder = standing.account
    if standing.received.result == pb.INCOMING_RESULT_IN_SUSPENSE:
        allocation = allocation_of(view.store, facts, standing.account)
        if not (holder := allocation.account):  # With the allocation's ID, the money leaves the account only once.
            chain_id, parts = allocation.transfer_id, sources_of(view, standing.account, owed_minor)
    if holder and view.parties.kind_of(holder) in {AccountKind.CUSTOMER, *BUSINESS_KINDS}:
        parts = sources_of(view, holder, owed_minor)
    review = replace(review, recovered_minor=review.recovered_minor + sum(parts.values()))
    return returning(view.store, facts, review, parts, chain_id) if parts else (review, b"")


def returning(
    store: LedgerStore, facts: Facts, review: Review, parts: dict[int, int], chain_id: int = 0
) -> tuple[Review, bytes]:
    """Return the review and the transfers that pay the partner from these accounts, even if they are frozen."""
    ids = (derived_id(facts.incoming_id, "take-back", number) for number in count())
    chain_id = chain_id or next(one for one in ids if store.lookup_transfer(one) is None)
    source, ledger = source_of(store, facts), CURRENCIES[facts.currency].number
    narrative = b"%032x" % facts.incoming_id
    if facts.is_trust_deposit and review.claims:  # The bank's statement shows the reference of its debit.
        narrative = narrative_of(review.claims[-1][0]).encode()
    legs = [
        Leg(account, source, minor, TransferCode.REVERSAL, ledger, narrative=narrative)
        for account, minor in parts.items()
    ]
    settled_minor, chains = review.settled_minor + sum(parts.values()), (*review.chains, f"{chain_id:032x}")
    return replace(review, settled_minor=settled_minor, chains=chains), pack_chain(chain_id, legs)


def _legs_of(store: LedgerStore, chain: str) -> list[StoredTransfer]:
    found = (store.lookup_transfer(leg_id(int(chain, 16), number)) for number in range(LEGS_MAX))
    return [one for one in takewhile(bool, found) if one is not None and not int(one.outcome["status"])]


def recovery_event(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event | None:
    """Report an automatic recovery, so that the payee gets an SMS. One that staff approve is a manual debit."""
    if not (legs := _legs_of(view.store, RECOVERY.decode(put.body))):
        return None
    event = manual_debits.event_of(view, manual_debits.ManualDebit(legs[-1], "", (*legs[:-1],)))
    event.is_reversed = True
    return feed_pb2.Event(manual_debit=event) if event.payment.payer_msisdn else None


def _returns_of(view: LedgerView, facts: Facts, credited: int) -> list[StoredTransfer]:
    store = view.store
    legs = [leg for chain in REVIEW.read_or_empty(store, facts.incoming_id).chains for leg in _legs_of(store, chain)]
    if credited and view.parties.kind_of(credited) == AccountKind.SUSPENSE:
        allocation = allocation_of(store, facts, credited)
        if allocation.account == source_of(store, facts):
            legs += _legs_of(store, f"{allocation.transfer_id:x}")
    return legs


def postings_of(view: LedgerView, facts: Facts) -> list[tuple[int, int]]:
    """Return the time and amount of each posting on the partner's account. Money that went back is negative."""
    standing = standing_of(view, facts)
    credit = [(standing.received.receive_time_ns, facts.amount_minor)] if standing.account else []
    returns = _returns_of(view, facts, standing.account)
    return credit + [(one.timestamp_ns, -int(one.record["amount_minor"])) for one in returns]


def incoming_of(view: LedgerView, transfer: StoredTransfer) -> Facts | None:
    """Return the incoming payment among whose postings this transfer on a partner's account is."""
    narrative = bytes(transfer.record["narrative"])
    is_named = transfer.record["code"] == TransferCode.REVERSAL and re.fullmatch(b"[0-9a-f]{32}", narrative)
    facts = facts_of_attempt(view.store, int(narrative, 16) if is_named else payment_id_of(transfer))
    if facts is None or int(transfer.record["debit_account"]) == source_of(view.store, facts):
        return facts
    places = [(one.position, one.offset) for one in _returns_of(view, facts, standing_of(view, facts).account)]
    return facts if (transfer.position, transfer.offset) in places else None
