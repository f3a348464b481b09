"""Changes one phone number on the fraud lists, and leaves the other fraud rules as they are."""

from __future__ import annotations

from datetime import date
from typing import Any

import tomli_w
from kibubu.config.v1 import config_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from kibubu_client.phones import MsisdnError, normalise
from node.payments.document_rules import parse_toml
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.summaries import Fact, Summary, texts_of
from node.service.fraud.rules import KEY, KIND, NUMBERS, DefaultAmount, FraudRules, Listed, Rule, rules_from, rules_of
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import ANALYST, APPROVERS
from node.storage.books.ledger_store import LedgerStore

_NUMBER_COMMENT = "# Last changed for "  # begins the document, so that a summary can name the number
_VERDICTS = {Rule.ALLOW_LIST: "allow", Rule.HOLD_LIST: "hold", Rule.REFUSE_LIST: "refuse"}
_STRICTNESS = {Rule.ALLOW_LIST: -1, Rule.HOLD_LIST: 1, Rule.REFUSE_LIST: 2}


def entry_of(listed: Listed) -> pb.FraudListEntry:
    return pb.FraudListEntry(msisdn=listed.msisdn, verdict=_VERDICTS[listed.verdict], until=f"{listed.last_day}")


def rules_with(store: LedgerStore, rules: FraudRules, entry: pb.FraudListEntry, now_ns: int) -> bytes:
    """Return the document in which the entry replaces those of its number. Expired entries are dropped.

    `rules` are the rules in force. Raises InvalidRequestError.
    """
    if not (entry.msisdn.isascii() and entry.msisdn.isdecimal()):
        raise InvalidRequestError("entry.msisdn: must be a mobile number's E.164 digits without +")
    table, document = dict[str, Any](), store.document(KIND, KEY)
    if document is not None:
        table |= parse_toml(document.body)
    else:
        table |= {name: value for name in NUMBERS if not isinstance(value := getattr(rules, name), DefaultAmount)}
    kept = [entry_of(one) for one in rules.lists if one.msisdn != entry.msisdn and now_ns < one.until_ns]
    try:
        if entry.verdict:
            kept.append(entry)
            if normalise(entry.msisdn) != entry.msisdn:
                raise ValueError("msisdn: must be in E.164 form")
        table["lists"] = [
            {"msisdn": one.msisdn, "verdict": one.verdict, "until": date.fromisoformat(one.until)} for one in kept
        ]
        listed = rules_from(table).lists
    except (MsisdnError, ValueError, OverflowError) as error:
        raise InvalidRequestError(f"entry: {error}") from error
    if entry.verdict and listed[-1].until_ns <= now_ns:
        raise InvalidRequestError("entry.until: must not be in the past")
    return f"{_NUMBER_COMMENT}{entry.msisdn}\n{tomli_w.dumps(table)}".encode()


def weakens(before: FraudRules, after: FraudRules, msisdn: str, now_ns: int) -> bool:
    """Return whether the number is treated more leniently after the change, now or on any later day."""
    times_ns = {now_ns, *(one.until_ns for one in (*before.lists, *after.lists) if one.msisdn == msisdn)}
    return any(_strictness(after, msisdn, one) < _strictness(before, msisdn, one) for one in times_ns if one >= now_ns)


def _strictness(rules: FraudRules, msisdn: str, time_ns: int) -> int:
    """Return how strictly the lists treat a number, with the precedence that `FraudRules.decide` gives them."""
    on = {one.verdict for one in rules.lists if one.msisdn == msisdn and time_ns < one.until_ns}
    return next((_STRICTNESS[one] for one in (Rule.REFUSE_LIST, Rule.ALLOW_LIST, Rule.HOLD_LIST) if one in on), 0)


def _summarise(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    texts = texts_of(store, proposed)
    first, _, _ = texts.proposed.partition("\n")
    msisdn = first.removeprefix(_NUMBER_COMMENT)
    before, after = (_lines(rules_of(one.encode()), msisdn) for one in (texts.now, texts.proposed))
    facts = (Fact("Phone", msisdn), Fact("Fraud list", after, before))
    return Summary(texts.what, texts.now, texts.proposed, "fraud_list", f"{msisdn}: {after}", facts)


def _lines(rules: FraudRules, msisdn: str) -> str:
    own = (entry_of(one) for one in rules.lists if one.msisdn == msisdn)
    return ", ".join(f"{one.verdict} until {one.until}" for one in own) or "Not listed"


FRAUD_LIST = ProposalPolicy("fraud_list", _summarise, APPROVERS | {ANALYST})
