"""Places legal holds on everything that an erasure of a person would destroy. A release needs a second approver."""

from __future__ import annotations

from collections.abc import Iterable

from kibubu.raft.v1 import raft_pb2

from node.ledger import ruleset
from node.ledger.encrypted_text import KEY_ID_BYTES
from node.products.customers.persons import Person, listed
from node.service.accounts.legal_holds import LEGAL_HOLD, LegalHolds
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.summaries import Summary
from node.service.operations.personal_context import refused_registration_id
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import LedgerStore

REFERENCE_LENGTH_MAX, HOLDS_MAX = 64, 20


def hold_keys(store: LedgerStore, person: Person) -> list[str]:
    """Return the record keys for what is not erased yet. An account inherits its registration's key with its holds."""
    personal = store.personal
    accounts = [account for account in person.accounts if not personal.is_erased(account)]
    if (keys := personal.keys) is None:
        return [*map(str, accounts)]
    registrations = [one.customer.registration_id for one in person.attempts]
    registrations += [refused_registration_id(person.refused_msisdn)] if person.refused_msisdn else []
    key_ids = [personal.key_id_of_account(keys, account) for account in accounts]
    key_ids += (personal.key_id_of_registration(keys, one) for one in registrations)
    return [*map(str, accounts), *(one.hex() for one in key_ids if personal.wrapped_key(one) != b"")]


def references_of(store: LedgerStore, keys: Iterable[str]) -> list[str]:
    return sorted({reference for key in keys for reference in LEGAL_HOLD.read_or_empty(store, key).references})


def hold_commands(
    store: LedgerStore, keys: Iterable[str], reference: str, author: str, *, is_held: bool
) -> list[raft_pb2.Command]:
    """Return the writes that add or remove a hold where that is still needed. Raises InvalidRequestError."""
    if not 0 < len(reference) <= REFERENCE_LENGTH_MAX or not reference.isprintable() or reference != reference.strip():
        raise InvalidRequestError(
            f"reference: must be 1 to {REFERENCE_LENGTH_MAX} printable characters, without a space at either end"
        )
    if store.rules < ruleset.ATOMIC_GROUPS:
        raise InvalidRequestError("person: a legal hold needs every node to be upgraded, because older ones ignore it")
    commands = []
    for key in keys:
        version, held = LEGAL_HOLD.version(store, key), LEGAL_HOLD.read_or_empty(store, key).references
        if (reference in held) == is_held:
            continue
        if is_held and len(held) >= HOLDS_MAX:
            raise InvalidRequestError(f"reference: a person can have at most {HOLDS_MAX} legal holds")
        changed = LegalHolds(references=tuple(sorted({*held} ^ {reference})))
        commands.append(LEGAL_HOLD.put(key, changed, author=author or None, replaces_version=version))
    return commands


def _check_approval(store: LedgerStore, proposed: raft_pb2.Proposed, now_ns: int) -> None:
    for put in (one.put_document for one in proposed.commands):
        if LEGAL_HOLD.version(store, put.key) != put.replaces_version:
            raise InvalidRequestError("proposal_id: the person's legal holds have changed; propose the release again")


def _summarise(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    puts = [one.put_document for one in proposed.commands]
    accounts = [int(put.key) for put in puts if len(put.key) < 2 * KEY_ID_BYTES]
    before = LEGAL_HOLD.at(store, puts[0].key, puts[0].replaces_version).value.references
    (released,) = {*before} - {*LEGAL_HOLD.decode(puts[0].body).references}
    whose = f"account {listed(accounts)}" if accounts else "a registration"
    result = f"The hold {released} no longer prevents an erasure.\n"
    return Summary(f"Release a legal hold on {whose}", f"holds: {', '.join(before)}\n", result)


RELEASE = ProposalPolicy("legal-hold", _summarise, check_approval=_check_approval)
