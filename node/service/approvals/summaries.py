"""Describes requests in words that a checker can verify.

A proposal's digest covers these words, so changing them invalidates digests that checkers have already been shown.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import BY_NUMBER
from node.ledger import usage
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.records import TRANSFER, Records, TransferFlag
from node.ledger.statuses import TransferCode
from node.storage.books.ledger_store import LedgerStore


@dataclass(frozen=True, slots=True)
class Summary:
    """What a checker is shown of a proposal: a summary, the current value and the proposed value."""

    what: str  # a one-line summary
    now: str = ""  # the current value of what would change
    proposed: str = ""


def texts_of(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    if proposed.transfers:
        transfers = np.frombuffer(proposed.transfers, TRANSFER)
        return _of_float(store, transfers) or _of_transfers(store, transfers)
    (command,) = proposed.commands
    kind = command.WhichOneof("action") or ""
    action: Any = getattr(command, kind)
    if kind == "put_document":
        return _of_document(store, action)
    if kind == "create_account":
        currency = BY_NUMBER[action.ledger].letters if action.ledger in BY_NUMBER else str(action.ledger)
        lines = [action.name, currency, f"tier {action.tier}", *(f"{one.key}:{one.value}" for one in action.handles)]
        return Summary(f"{action.name}: a new account", "", "".join(f"{line}\n" for line in lines))
    row = store.columns[action.account_number].copy()
    what = f"{account_text(store, action.account_number)}: "
    if kind == "set_overdraft_limit":
        now, new = (
            money_text(int(row[Column.LEDGER]), minor)
            for minor in (int(row[Column.OVERDRAFT_LIMIT]), action.overdraft_limit_minor)
        )
        return Summary(f"{what}overdraft limit", f"{now}\n", f"{new}\n")
    if kind == "set_pin_verifier":
        how = "a PIN that its owner must change at once" if action.temporary else "another PIN"
        is_set = row[Column.PIN_VERIFIER_0 : Column.PIN_VERIFIER_1 + 1].any()
        return Summary(f"{what}PIN", "the PIN that its owner chose\n" if is_set else "no PIN\n", f"{how}\n")
    if kind == "set_tier":
        return Summary(f"{what}limits", _tier(store, int(row[usage.TIER]) & usage.TIER_MASK), _tier(store, action.tier))
    if kind == "remove_handle":
        named = f"{action.handle.key}:{action.handle.value}\n"
        return Summary(f"{what}number", named, "free for somebody else\n")
    flags = int(row[Column.FLAGS])
    new_flags = flags & ~action.remove | action.add if kind == "change_flags" else action.flags
    return Summary(f"{what}flags", _flags(flags), _flags(new_flags))


def _of_document(store: LedgerStore, put: raft_pb2.PutDocument) -> Summary:
    replaced = store.document_versions(put.kind, put.key, put.replaces_version + 1, 1) if put.replaces_version else []
    now = replaced[0].body.decode(errors="replace") if replaced else ""
    return Summary(f"document {put.kind} {put.key}", now, put.body.decode(errors="replace"))


def _of_float(store: LedgerStore, transfers: Records) -> Summary | None:
    """Describe one issue or redemption of e-money. Return None for any other transfers."""
    one = transfers[0]
    debit, credit = int(one["debit_account"]), int(one["credit_account"])
    if len(transfers) > 1 or one["code"] != TransferCode.ISSUE or one["flags"]:
        return None
    if max(debit, credit) > store.accounts_total:
        return None
    is_issue, is_redemption = (store.columns[side, Column.KIND] == AccountKind.ISSUANCE for side in (debit, credit))
    if is_issue == is_redemption:
        return None
    amount = money_text(int(one["ledger"]), int(one["amount_minor"]))
    what = (
        f"Issue {amount} of e-money to {account_text(store, credit)}" if is_issue
        else f"Redeem {amount} of e-money from {account_text(store, debit)}"
    )  # fmt: skip
    reference = bytes(one["narrative"]).rstrip(b"\0").decode(errors="replace")
    return Summary(what, "", f"{what}\n" + (f"Bank reference: {reference}\n" if reference else "No bank reference\n"))


def _of_transfers(store: LedgerStore, transfers: Records) -> Summary:
    lines, sums = [], dict[int, int]()
    for one in transfers:
        ledger, minor = int(one["ledger"]), int(one["amount_minor"])
        sums[ledger] = sums.get(ledger, 0) + minor
        ends = int(one["flags"]) & (TransferFlag.POST | TransferFlag.VOID)
        how = " reserved" if int(one["flags"]) & TransferFlag.PENDING else " of a reservation" if ends else ""
        debit, credit = (account_text(store, int(one[side])) for side in ("debit_account", "credit_account"))
        narrative = bytes(one["narrative"]).rstrip(b"\0").decode(errors="replace")
        details = f"code {int(one['code'])}{f': {narrative}' if narrative else ''}"
        lines.append(f"{money_text(ledger, minor)}{how} from {debit} to {credit}, {details}\n")
    total = " and ".join(money_text(ledger, minor) for ledger, minor in sums.items())
    return Summary(f"{len(lines)} transfer{'s' if len(lines) > 1 else ''} of {total}", "", "".join(lines))


def payment_text(store: LedgerStore, ledger: int, amount_minor: int, payer: int, payee: int) -> str:
    return f"{money_text(ledger, amount_minor)} from {account_text(store, payer)} to {account_text(store, payee)}"


def account_text(store: LedgerStore, number: int) -> str:
    profile = store.profile(number) if number else None
    handle = next((f" {key}:{value}" for key, value in profile.handles), "") if profile is not None else ""
    return f"{profile.name if profile is not None else 'account'}{handle} (#{number})"


def money_text(ledger: int, minor: int) -> str:
    currency = BY_NUMBER.get(ledger)
    return f"{currency.letters} {currency.plain(minor)}" if currency is not None else f"{minor} minor units of {ledger}"


def _tier(store: LedgerStore, number: int) -> str:
    tier = store.tiers.by_number.get(number)
    if tier is None:
        return f"tier {number}{'' if number else ', without limits'}\n"
    limits = {
        "a payment": tier.payment_maximum_minor,
        "a day": tier.day_minor,
        "the balance": tier.balance_maximum_minor,
    }
    lines = (f"{name}: {money_text(tier.ledger, minor)}\n" for name, minor in limits.items() if minor != usage.NO_LIMIT)
    return f"tier {number}, {tier.name}\n{''.join(lines)}"


def _flags(flags: int) -> str:
    """List the flags, one per line, so that a line-by-line comparison shows the difference."""
    return "".join(f"{flag.name.lower().replace('_', ' ')}\n" for flag in AccountFlag if flag & flags and flag.name)
