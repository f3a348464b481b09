"""Collects a person's data from the ledger and the console for `kibubu customer`, and formats it."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable, Iterator, Sequence
from datetime import date, datetime, timedelta
from pathlib import Path
from typing import Any

from kibubu.customers.v1 import personal_data_pb2 as pb
from kibubu.payments.v1.payments_pb2 import PaymentKind

from cluster.operations.accounts import find_account
from cluster.operations.records import line_fields
from cluster.output import enum_name, fields_of, json_line
from kibubu_client.currencies import CURRENCIES, Currency
from kibubu_shared.admin import progress
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.reports.customer_statement import CustomerStatement

Export = dict[str, Any]  # as in the JSON output
_EPOCH_DAY = date(1970, 1, 1)
_ONE_LINE_EACH = ("statement", "sms_messages")  # long lists
_WORDS = {"msisdn": "phone number", "id": "ID", "pin": "PIN", "sim": "SIM", "sms": "SMS", "bps": "(basis points)"}


def whose(accounts: Sequence[int]) -> str:
    numbers = ", ".join(f"#{number}" for number in accounts)
    return f"account{'s' * (len(accounts) > 1)} {numbers}" if accounts else "a registration that opened no account"


def warning_about(similar_accounts: Sequence[int]) -> str:
    return (
        f"Not included: {whose(similar_accounts)}, with the same ID or phone number but possibly another holder. "
        "If you confirm the holder, repeat the command with the account number."
    )


def export(
    caller: Caller, person: pb.Person, from_console: Callable[[list[int]], dict[str, Any]] | None
) -> tuple[Export, Sequence[int]]:
    """Return a person's data, and the similar accounts, which the person must not learn of."""
    found = ask_leader(caller, pb.ExportCustomerRequest(person=person))
    numbers = [account.account_number for account in found.accounts]
    in_console = from_console(numbers) if from_console is not None and numbers else {}
    accounts = []
    for account in found.accounts:
        fields = fields_of(account) | in_console.get("accounts", {}).get(str(account.account_number), {})
        fields["standing_orders"] = [_standing_order(order) for order in account.standing_orders]
        fields["holdings"] = [fields_of(one, "payment_kind") for one in account.holdings]
        fields["statement"] = _statement(caller, account.account_number)["statement"]
        fields["sub_accounts"] = [_statement(caller, number) for number in account.sub_accounts]
        accounts.append(fields)
    missing = in_console.get("missing", ["notes, complaints and SMS records"] if numbers else [])
    whole = {"export_time_ns": time.time_ns(), "accounts": accounts, "registrations": found.registrations}
    return json.loads(json_line(whole | {"not_included": missing})), found.similar_accounts


def _standing_order(order: Any) -> dict[str, Any]:
    terms = fields_of(order.terms) | {"kind": enum_name(PaymentKind.DESCRIPTOR, order.terms.kind)}
    fields: dict[str, Any] = fields_of(order, "terms", "quote_digest", "instalments") | terms
    for name in ("first_day", "last_day", "next_day"):
        fields[name] = _EPOCH_DAY + timedelta(days=fields[name]) if fields[name] else None
    return fields


def _statement(caller: Caller, number: int) -> dict[str, Any]:
    account = find_account(caller, f"#{number}")
    shown = line_fields(progress.counted("lines read", CustomerStatement(caller, account).lines))
    return {"account_number": number, "name": account.name, "statement": shown}


def write(path: Path, found: Export) -> None:
    """Write the export to a new file that only its owner can read."""
    text = json.dumps(found, indent=2, ensure_ascii=False) if path.suffix.lower() == ".json" else as_text(found)
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w", encoding="utf-8") as file:
        file.write(text + "\n")


def as_text(found: Export) -> str:
    """Return the export as an indented outline, with local times and without empty values."""
    return "\n".join(["Personal data", "", *_outline(found, None, "")])


def _outline(fields: dict[str, Any], currency: Currency | None, indent: str) -> Iterator[str]:
    currency = CURRENCIES.get(fields.get("currency", ""), currency)
    for name, value in fields.items():
        if not value and name != "balance_minor":
            continue
        if isinstance(value, dict):
            yield f"{indent}{_label(name)}:"
            yield from _outline(value, currency, indent + "  ")
        elif isinstance(value, list) and isinstance(value[0], dict):
            yield f"{indent}{_label(name)}:"
            for item in value:
                first, *others = [*_outline(item, currency, "")] or [""]
                if name in _ONE_LINE_EACH:
                    first, others = "; ".join((first, *others)), []
                yield f"{indent}- {first}"
                yield from (f"{indent}  {line}" for line in others)
        else:
            yield f"{indent}{_label(name)}: {_text(name, value, currency)}"


def _label(name: str) -> str:
    label = " ".join(_WORDS.get(word, word) for word in name.removeprefix("is_").removesuffix("_minor").split("_"))
    return label[0].upper() + label[1:]


def _text(name: str, value: Any, currency: Currency | None) -> str:
    if name.endswith("_minor") and currency is not None:
        return f"{currency.letters} {currency.plain(value)}"
    if name.endswith("time"):
        time_ns = int(datetime.fromisoformat(value).timestamp()) * 10**9
        return f"{currency.clock.local(time_ns):%Y-%m-%d %H:%M:%S}" if currency else f"{value[:10]} {value[11:19]} UTC"
    text = "yes" if value is True else ", ".join(map(str, value)) if isinstance(value, list) else str(value)
    return "".join(one if one.isprintable() else " " for one in text)  # Texts must not control the terminal.
