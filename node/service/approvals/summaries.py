"""Describes requests in words that a checker can verify.

A proposal's digest covers `what`, `now` and `proposed`, so changing those invalidates digests that checkers have
already been shown. The kind, the subject and the facts restate them for people, and may change.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import numpy as np
from kibubu.config.v1 import config_pb2
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import BY_NUMBER, CURRENCIES, currency_of_ledger
from node.ledger import usage
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.records import TRANSFER, Records, TransferFlag
from node.ledger.statuses import TransferCode
from node.service.accounts.customer_records import CUSTOMER
from node.service.accounts.freezes import freeze_of
from node.service.api_keys.keys import API_KEY, BUSINESS_ACCOUNT
from node.service.approvals.reservations import present_handles
from node.service.records.codecs import ID_KEY, plain_json
from node.service.records.record_type import RecordType, always
from node.storage.books.ledger_store import LedgerStore

_RIGHTS = {
    "RIGHT_COLLECT": "Collect", "RIGHT_PAY_OUT": "Pay out", "RIGHT_READ": "Read", "RIGHT_REVERSE": "Reverse",
    "RIGHT_APPROVE": "Approve",
}  # fmt: skip
_REPEATS = {"REPEATS_RETRY": "Treated as retries", "REPEATS_REFUSE": "Rejected", "REPEATS_PAY": "Paid again"}
_FLAG_KINDS: dict[tuple[int, int], str] = {  # by the flags that are added, and those that are removed
    (0, AccountFlag.FROZEN): "unfreeze", (0, AccountFlag.PIN_LOCKED): "unblock", (AccountFlag.CLOSED, 0): "close",
}  # fmt: skip
TITLES = {
    "api_key": "API key", "api_account": "Business account", "identity": "ID correction", "new_account": "New account",
    "overdraft": "Overdraft limit", "pin": "New PIN", "tier": "Change tier", "number": "Detach a number",
    "unfreeze": "Unfreeze", "unblock": "Unblock", "close": "Close the account", "flags": "Account settings",
    "transfer": "Transfer by the operator", "fraud_list": "Fraud list",
    "issue": "Issue float", "redemption": "Redeem float",
}  # fmt: skip
# By the ID of a float's transfer: what its checker must rule out first.
FLOAT_WARNINGS = RecordType("float-warnings", ID_KEY, plain_json(list[tuple[str, str]]), is_finished=always)


class Fact(NamedTuple):
    """One line of a summary. `before` is the value that it replaces, if there is one."""

    name: str
    value: str
    before: str = ""


@dataclass(frozen=True, slots=True)
class Summary:
    """What a checker is shown of a proposal: a summary, the current value and the proposed value."""

    what: str  # a one-line summary
    now: str = ""  # the current value of what would change
    proposed: str = ""
    kind: str = ""  # a key of TITLES, or empty
    subject: str = ""
    facts: tuple[Fact, ...] = ()

    @property
    def title(self) -> str:
        return f"{TITLES[self.kind]}: {self.subject}" if self.kind else self.what


def texts_of(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    if proposed.transfers:
        transfers = np.frombuffer(proposed.transfers, TRANSFER)
        return _of_float(store, transfers) or _of_transfers(store, transfers)
    command = proposed.commands[0]  # Further ones set a corrected ID's name, or unfreeze the other wallets.
    kind = command.WhichOneof("action") or ""
    action: Any = getattr(command, kind)
    if kind == "put_document":
        return _of_document(store, action)
    if kind == "create_account":
        return _of_new_account(store, action)
    return _of_update(store, kind, action, [one.change_flags.account_number for one in proposed.commands[1:]])


def _of_update(store: LedgerStore, kind: str, action: Any, other_wallets: list[int]) -> Summary:
    row, subject = store.columns[action.account_number].copy(), _party(store, action.account_number)
    ledger, what = int(row[Column.LEDGER]), f"{account_text(store, action.account_number)}: "
    balance = money_text(ledger, int(row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED]))
    facts = [Fact("Account", subject), Fact("Balance", balance)]
    facts += (Fact("Same person", _party(store, one)) for one in other_wallets)
    if (freeze := freeze_of(store, action.account_number)) is not None:
        facts.append(Fact("Frozen by", f"{freeze.person} ({freeze.role})" if freeze.role else "Not recorded"))
        facts += [Fact("Reason for the freeze", freeze.reason)] if freeze.reason else []

    def summary(topic: str, now: str, new: str, kind: str, name: str = "") -> Summary:
        change = [Fact(name, *("; ".join(one.splitlines()) for one in (new, now)))] if name else []
        return Summary(what + topic, now, new, kind, subject, (*facts, *change))

    if kind == "set_overdraft_limit":
        now, new = (money_text(ledger, one) for one in (int(row[Column.OVERDRAFT_LIMIT]), action.overdraft_limit_minor))
        return summary("overdraft limit", f"{now}\n", f"{new}\n", "overdraft", "Overdraft limit")
    if kind == "set_pin_verifier":
        how = "a PIN that its owner must change at once" if action.temporary else "another PIN"
        is_set = row[Column.PIN_VERIFIER_0 : Column.PIN_VERIFIER_1 + 1].any()
        facts.append(Fact("Temporary PIN", "Yes" if action.temporary else "No"))
        return summary("PIN", "the PIN that its owner chose\n" if is_set else "no PIN\n", f"{how}\n", "pin")
    if kind == "set_tier":
        now = _tier(store, int(row[usage.TIER]) & usage.TIER_MASK)
        return summary("limits", now, _tier(store, action.tier), "tier", "Tier")
    if kind == "remove_handle":
        facts.append(Fact("Number", action.handle.value))
        return summary("number", f"{action.handle.key}:{action.handle.value}\n", "free for somebody else\n", "number")
    flags = int(row[Column.FLAGS])
    if kind != "change_flags":
        return summary("flags", _flags(flags), _flags(action.flags), "flags", "Account settings")
    named, new = _FLAG_KINDS.get((action.add, action.remove)), _flags(flags & ~action.remove | action.add)
    return summary("flags", _flags(flags), new, named or "flags", "" if named else "Account settings")


def _of_new_account(store: LedgerStore, new: raft_pb2.CreateAccount) -> Summary:
    currency = currency_of_ledger(new.ledger).letters
    lines = [new.name, currency, f"tier {new.tier}", *(f"{one.key}:{one.value}" for one in new.handles)]
    numbers = [Fact("Phone" if one.key == "msisdn" else one.key.capitalize(), one.value) for one in new.handles]
    tier = Fact("Tier", "; ".join(_tier(store, new.tier).splitlines()) if new.tier else "No limit")
    facts = (Fact("Name", new.name), *numbers, Fact("Currency", currency), tier)
    proposed = "".join(f"{line}\n" for line in lines)
    return Summary(f"{new.name}: a new account", "", proposed, "new_account", new.name, facts)


def _of_document(store: LedgerStore, put: raft_pb2.PutDocument) -> Summary:
    replaced = store.document_versions(put.kind, put.key, put.replaces_version + 1, 1) if put.replaces_version else []
    now = replaced[0].body.decode(errors="replace") if replaced else ""
    plain = Summary(f"document {put.kind} {put.key}", now, put.body.decode(errors="replace"))
    if put.kind not in _RECORDS:
        return plain
    kind, describe = _RECORDS[put.kind]
    subject, values = describe(store, put.key, put.body)
    before = describe(store, put.key, replaced[0].body)[1] if replaced else {}
    facts = [Fact(name, value, before.get(name, "")) for name, value in values.items()]
    if replaced and put.kind == API_KEY.name:
        is_new = API_KEY.decode(put.body).secret_hash != API_KEY.decode(replaced[0].body).secret_hash
        facts.append(Fact("New secret", "Yes" if is_new else "No"))
    return replace(plain, kind=kind, subject=subject, facts=tuple(facts))


def _of_key(store: LedgerStore, key_id: str, body: bytes) -> tuple[str, dict[str, str]]:
    key = API_KEY.decode(body)
    currencies = dict.fromkeys(one.currency for one in key.accounts)
    limits = [
        _limit(one, key.daily_max_minor.get(one), "No daily limit" + f" in {one}" * (len(currencies) > 1))
        for one in currencies
    ]
    return f"{key.holder}, {key.business}", {
        "Business": key.business,
        "Holder": key.holder,
        "Accounts": "; ".join(_party(store, one.account_number) for one in key.accounts),
        "Permissions": "; ".join(_RIGHTS.get(one, one) for one in key.rights),
        "Daily limit": "; ".join(limits),
        "Requests a second": str(key.requests_per_s_max),
        "Identical requests": _REPEATS.get(key.repeats, key.repeats),
        "May collect from its own accounts": "Yes" if key.collects_from_own_accounts else "No",
        "Key": key_id,
    }


def _of_business_account(store: LedgerStore, _: str, body: bytes) -> tuple[str, dict[str, str]]:
    owned = BUSINESS_ACCOUNT.decode(body)
    party = _party(store, owned.account.account_number)
    above = _limit(owned.account.currency, owned.approval_above_minor, "No payment needs approval")
    return party, {"Account": party, "Business": owned.business, "Approval needed above": above}


def _of_customer(store: LedgerStore, account: str, body: bytes) -> tuple[str, dict[str, str]]:
    customer, party = CUSTOMER.decode(body), _party(store, int(account))
    return party, {
        "Account": party,
        "Name": customer.name,
        "ID document": customer.identity.id_kind.replace("_", " "),
        "ID number": customer.identity.id_number,
        "Date of birth": customer.identity.birth_date,
    }


_RECORDS = {
    API_KEY.name: ("api_key", _of_key),
    BUSINESS_ACCOUNT.name: ("api_account", _of_business_account),
    CUSTOMER.name: ("identity", _of_customer),
}


def _limit(letters: str, minor: int | None, unlimited: str) -> str:
    return unlimited if minor is None else money_text(CURRENCIES[letters].number, minor)


def _party(store: LedgerStore, number: int) -> str:
    """Return an account's name and the number by which people know it."""
    profile = store.profile(number) if number else None
    if profile is None:
        return f"#{number}"
    known = sorted((key == "msisdn", key, value) for key, value in present_handles(profile) if key != "system")
    handle = next((value if is_phone else f"{key} {value}" for is_phone, key, value in known), f"#{number}")
    return f"{profile.name} ({handle})"


def float_movement(store: LedgerStore, transfers: Records) -> config_pb2.FloatMovement | None:
    """Return the terms of one issue or redemption of e-money, or None for any other transfers."""
    if len(transfers) != 1 or (one := transfers[0])["code"] != TransferCode.ISSUE or one["flags"]:
        return None
    sides = int(one["debit_account"]), int(one["credit_account"])
    if max(sides) > store.accounts_total or one["amount_minor"] <= 0:
        return None
    is_issue, is_redemption = (store.columns[side, Column.KIND] == AccountKind.ISSUANCE for side in sides)
    if is_issue == is_redemption:
        return None
    return config_pb2.FloatMovement(
        ledger=int(one["ledger"]), amount_minor=int(one["amount_minor"]) * (1 if is_issue else -1),
        bank_reference=bytes(one["narrative"]).rstrip(b"\0").decode(errors="replace"),
    )  # fmt: skip


def _of_float(store: LedgerStore, transfers: Records) -> Summary | None:
    if (movement := float_movement(store, transfers)) is None:
        return None
    amount, reference = money_text(movement.ledger, abs(movement.amount_minor)), movement.bank_reference
    is_issue = movement.amount_minor > 0
    account = int(transfers[0]["credit_account" if is_issue else "debit_account"])
    how = f"Issue {amount} of e-money to" if is_issue else f"Redeem {amount} of e-money from"
    what, party = f"{how} {account_text(store, account)}", _party(store, account)
    warnings = FLOAT_WARNINGS.read(store, int(transfers[0]["id_hi"]) << 64 | int(transfers[0]["id_lo"])) or []
    facts = (
        *(Fact(*one) for one in warnings),
        Fact("Amount", amount), Fact("Pay to", party) if is_issue else Fact("Debited from", party),
        Fact("Bank reference", reference or "Not recorded"),
    )  # fmt: skip
    proposed = f"{what}\n" + (f"Bank reference: {reference}\n" if reference else "No bank reference\n")
    proposed += "".join(f"{name}: {text}\n" for name, text in warnings)
    return Summary(what, "", proposed, "issue" if is_issue else "redemption", f"{amount}, {party}", facts)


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
    plain = Summary(f"{len(lines)} transfer{'s' if len(lines) > 1 else ''} of {total}", "", "".join(lines))
    if len(lines) > 1 or transfers[0]["flags"]:
        return plain
    payer, payee = (_party(store, int(transfers[0][side])) for side in ("debit_account", "credit_account"))
    facts = (Fact("Amount", total), Fact("From", payer), Fact("To", payee), Fact("Reference", narrative))
    return replace(plain, kind="transfer", subject=f"{total}, {payer} → {payee}", facts=facts)


def payment_text(store: LedgerStore, ledger: int, amount_minor: int, payer: int, payee: int) -> str:
    return f"{money_text(ledger, amount_minor)} from {account_text(store, payer)} to {account_text(store, payee)}"


def account_text(store: LedgerStore, number: int) -> str:
    profile = store.profile(number) if number else None
    handle = next((f" {key}:{value}" for key, value in present_handles(profile)), "")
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
