"""Matches a partner's messages to incoming payments, and records what it says after it has sent one.

Each sending bank of a scheme assigns its own references, so payments that share a reference take consecutive slots.
A take-back that overtakes its payment leaves a placeholder in the slot that the payment will take.
"""

from __future__ import annotations

from collections.abc import Mapping

from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from node.products.rails.records.incoming import CANCELLED, INCOMING, REVIEW, Facts, Review, standing_of
from node.products.rails.records.outgoing import DETAIL_LENGTH_MAX, printable
from node.service.payments.view import LedgerView
from node.service.records.transaction import Transaction
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import LedgerStore

SLOTS_MAX, AMENDMENTS_MAX = 256, 100  # for one reference, and for one payment
IDENTIFIERS_MAX, IDENTIFIER_LENGTH_MAX = 8, 40
REJECTION = ("rejection", 0)  # the claim that rejects a whole payment


def checked_identifiers(given: Mapping[str, str]) -> tuple[tuple[str, str], ...]:
    pairs = tuple(sorted(one for one in given.items() if one[1]))
    if len(pairs) > IDENTIFIERS_MAX or any(len(text) > IDENTIFIER_LENGTH_MAX for one in pairs for text in one):
        raise InvalidRequestError(f"identifiers: at most {IDENTIFIERS_MAX}, of {IDENTIFIER_LENGTH_MAX} characters each")
    return pairs


def with_reference(store: LedgerStore, named: Facts) -> list[Facts]:
    """Return the partner's payments that have this reference, by slot."""
    found: list[Facts] = []
    while (one := INCOMING.read(store, replace(named, slot=len(found)).incoming_id)) is not None:
        found.append(one)
    return found


def _compared(one: Facts, other: Facts) -> dict[str, bool]:
    """Return, for each identifier that both have, whether it is equal."""
    own = dict(one.identifiers)
    return {name: own[name] == value for name, value in other.identifiers if name in own}


def matching(stored: list[Facts], named: Facts) -> list[Facts]:
    """Return the payments that a message may be about. More than one means that the message is ambiguous."""
    scored = []
    for one in stored:
        equal = _compared(one, named)
        score = sum(equal.values())
        # A resent payment has a new message ID, so that ID decides only if no other identifier does.
        if (equal.pop("message", True) or equal) and all(equal.values()):
            scored.append((score, one))
    best = max((score for score, _ in scored), default=0)
    return [one for score, one in scored if score == best]


def place_of(store: LedgerStore, new: Facts) -> tuple[int, Facts | None]:
    """Return the slot of a reported payment, and the earlier report or the placeholder in it."""
    stored = with_reference(store, new)
    own = [one for one in stored if not one.is_awaited and not _has_other_sender(one, new)]
    found = [one for one in own if one.content == new.content] or own
    found = found or matching([one for one in stored if one.is_awaited], new)
    return (found[0].slot, found[0]) if found else (free_slot(stored), None)


def _has_other_sender(earlier: Facts, new: Facts) -> bool:
    if earlier.is_from_statement:
        return False
    names_sender = any(name.startswith("sender") for name, _ in new.identifiers)
    if names_sender and not earlier.identifiers:  # Release 0.3.0 kept the sender only within the digest.
        return earlier.digest != new.digest and (earlier.amount_minor, earlier.payee) != (new.amount_minor, new.payee)
    senders = [is_equal for name, is_equal in _compared(earlier, new).items() if name.startswith("sender")]
    return bool(senders) and not any(senders)


def free_slot(stored: list[Facts]) -> int:
    if len(stored) >= SLOTS_MAX:
        raise InvalidRequestError(f"reference: at most {SLOTS_MAX} payments may share one")
    return len(stored)


def is_note(amendment: pb.Amendment) -> bool:
    """Return whether an amendment only queues a message for staff. It then has an ID of its own, but no amount."""
    return bool(amendment.amendment_id) and not (amendment.amount_minor or amendment.is_commit)


def record(view: LedgerView, transaction: Transaction, named: Facts, amendment: pb.Amendment) -> Facts | None:
    """Write what an amendment changes, and return its payment. A repeat writes nothing. Raises InvalidRequestError."""
    found = matching(stored := with_reference(view.store, named), named)
    if amendment.is_commit and all(one.is_awaited for one in found):
        return None
    currency = named.currency or next((one.currency for one in stored if one.currency), "")
    facts = found[0] if found else replace(named, slot=free_slot(stored), currency=currency, is_awaited=True)
    facts = before = transaction.read(INCOMING, facts.incoming_id) or facts
    facts = replace(facts, currency=facts.currency or currency)
    review = earlier = transaction.read(REVIEW, facts.incoming_id) or Review(currency=facts.currency)
    result, minor = standing_of(view, facts).received.result, amendment.amount_minor
    is_reserved, is_refused = result == pb.INCOMING_RESULT_RESERVED, result == pb.INCOMING_RESULT_REFUSED
    item = ("commit", 0) if amendment.is_commit else (amendment.amendment_id, minor) if minor else REJECTION
    if is_note(amendment):
        item = (amendment.amendment_id, 0)
    if item in review.claims or (len(found) > 1 and amendment.is_commit):  # An uncommitted credit becomes overdue.
        return facts
    is_contradictory = minor and (named.currency != facts.currency or item[0] in dict(review.claims))
    if len(found) > 1 or is_contradictory or is_note(amendment):
        review = _doubted(review, item, minor if named.currency == facts.currency else 0)
    elif amendment.is_commit:
        facts = facts.committed() if is_reserved else facts
        review = _doubted(review, item, 0) if is_refused or REJECTION in review.claims else review
    elif not minor and (is_reserved or is_refused or facts.is_awaited):
        facts = facts if is_refused else replace(facts, refusal=CANCELLED)
        if not found and currency and stored:  # Another payment has this reference, and may be meant.
            review = _doubted(review, item, 0)
    else:
        review = replace(review, claims=(*review.claims, item), is_open=True)
        if is_reserved:  # A scheme reverses only what it has settled.
            facts = replace(facts.committed(), is_held=facts.is_held or minor >= facts.amount_minor)
    if len(review.claims) + len(review.doubts) > AMENDMENTS_MAX:
        raise InvalidRequestError(f"amendment_id: a payment may have at most {AMENDMENTS_MAX} amendments")
    if review != earlier:
        detail = printable(amendment.detail, DETAIL_LENGTH_MAX)
        transaction.put(REVIEW, facts.incoming_id, replace(review, detail=detail))
    if not found or (facts, review) != (before, earlier):  # This write also detects a concurrent change of the facts.
        transaction.put(INCOMING, facts.incoming_id, facts)
    return facts


def _doubted(review: Review, item: tuple[str, int], minor: int) -> Review:
    if item in review.doubts:
        return review
    return replace(review, doubts=(*review.doubts, item), doubted_minor=review.doubted_minor + minor, is_open=True)
