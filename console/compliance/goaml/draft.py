"""This module defines the fields that an officer fills in, and gathers a report's facts from the ledger and the index.

A draft stores only what the officer has typed. The subject's name, ID and date of birth come from the registration
unless the officer enters others, as is necessary for the owner of a business.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from datetime import date
from typing import NamedTuple

from kibubu.compliance.v1 import compliance_pb2
from kibubu.ledger.v1 import ledger_pb2

from console import labels
from console.care.accounts import holdings_of, total_minor
from console.compliance.cases import evidence
from console.compliance.cases.alerts import THRESHOLD, StoredAlert
from console.compliance.cases.casework import Case
from console.compliance.goaml.document import ID_KINDS, PAYMENT_KINDS, OwnAccount, Party, Profile, Report, Transaction
from console.compliance.goaml.schema import Problem
from console.errors import RefusedError
from console.index import queries
from console.index.writer import HOLDERS, PAID, handle_of
from console.languages import N_
from console.limits import CASE_NOTE_BYTES_MAX, LONG_LIST_MAX, REPORT_READ_S_MAX
from console.web.context import RequestContext
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.vocabulary import AccountKind
from node.ledger.columns import AccountFlag

TEXT, LONG_TEXT, DAY, COUNTRY, CHOICE = "text", "long text", "date", "country", "choice"
_TEXT_BYTES_MAX = 255


class Field(NamedTuple):
    label: str
    form: str = TEXT


FIELDS = {
    "narrative": Field(N_("Grounds for the report"), LONG_TEXT),
    "action": Field(N_("Action taken"), LONG_TEXT),
    "indicators": Field(N_("Indicator codes")),
    "first_name": Field(N_("First name")),
    "middle_name": Field(N_("Middle name")),
    "last_name": Field(N_("Last name")),
    "gender": Field(N_("Gender"), CHOICE),
    "birthdate": Field(N_("Date of birth"), DAY),
    "nationality1": Field(N_("Nationality"), COUNTRY),
    "occupation": Field(N_("Occupation")),
    "tax_number": Field(N_("Tax number")),
    "id_kind": Field(N_("Type of ID"), CHOICE),
    "id_number": Field(N_("ID number")),
    "issue_country": Field(N_("Country that issued the ID"), COUNTRY),
    "issue_date": Field(N_("Issue date of the ID"), DAY),
    "expiry_date": Field(N_("Expiry date of the ID"), DAY),
    "address": Field(N_("Street address")),
    "city": Field(N_("Town or city")),
    "state": Field(N_("County or state")),
    "residence": Field(N_("Country of residence"), COUNTRY),
}
GENDERS = {"male": N_("Male"), "female": N_("Female")}
_CHOICES = {"gender": GENDERS, "id_kind": ID_KINDS}
_PERSONAL = ("t_person", "address", "identification")
# The fields whose elements have other names.
_FIELD_OF = {
    ("report", "reason"): "narrative", ("report_party", "reason"): "narrative", ("report", "action"): "action",
    ("report_indicators", "indicator"): "indicators", ("t_person", "addresses"): "address",
    ("address", "country_code"): "residence", ("identification", "number"): "id_number",
}  # fmt: skip


def field_of(problem: Problem) -> str:
    """Return the field that the officer must correct, or "" if the problem lies in the profile or elsewhere."""
    parent, tag = problem.path
    return _FIELD_OF.get((parent, tag), tag if parent in _PERSONAL and tag in FIELDS else "")


def entered_in_form(ctx: RequestContext) -> dict[str, str]:
    """Return the form's fields that are not empty. Raises RefusedError."""
    entered = {}
    for name, field in FIELDS.items():
        if not (text := ctx.short(name, CASE_NOTE_BYTES_MAX if field.form == LONG_TEXT else _TEXT_BYTES_MAX)):
            continue
        if field.form == CHOICE:
            ctx.choice(name, _CHOICES[name])
        elif field.form == COUNTRY and not re.fullmatch("[A-Z]{2}", text := text.upper()):
            raise RefusedError(N_("Enter a country code of two letters, such as KE."), field=name)
        elif field.form == DAY:
            try:
                text = date.fromisoformat(text).isoformat()
            except ValueError:
                raise RefusedError(N_("Enter a date, such as 2027-01-31."), field=name) from None
        entered[name] = text
    return entered


def registered_values(holder: compliance_pb2.AccountHolder | None) -> dict[str, str]:
    """Return the fields that the registration supplies."""
    if holder is None:
        return {}
    values = {"birthdate": holder.birth_date, "id_kind": holder.id_kind, "id_number": holder.id_number}
    if holder.kind == AccountKind.CUSTOMER and (names := holder.name.split()):
        values |= {"first_name": names[0], "middle_name": " ".join(names[1:-1]), "last_name": "".join(names[1:][-1:])}
    return values


def report_of(
    ctx: RequestContext, case: Case, alerts: Sequence[StoredAlert], entered: Mapping[str, str], profile: Profile
) -> Report:
    """Gather a report's facts. Raises RefusedError if a payment is missing, so that no report is incomplete."""
    with ctx.parts.index.reading(REPORT_READ_S_MAX) as db:
        rows, missing = evidence.payments_of(db, alerts)
        accounts = queries.accounts_numbered(db, list({row[side] for row in rows for side in ("payer", "payee")}))
    if missing:
        raise RefusedError(N_("Payments of this case that are not in the search index: {count}."), count=missing)
    currency, holders = currency_of(alerts[0].alert.currency), evidence.holders_of(ctx, evidence.subjects_of(alerts))
    if (main := holders.get(case.account)) is None:
        raise RefusedError(N_("The ledger has no holder for the account of this case."))
    identity = main.id_kind, main.id_number
    same = (number for number, one in holders.items() if one.id_number and (one.id_kind, one.id_number) == identity)
    request = ledger_pb2.LookupAccountsRequest(account_numbers=[*dict.fromkeys((case.account, *same))][:LONG_LIST_MAX])
    own_accounts = ctx.ask(request).accounts
    own = {account.account_number: _own_party(ctx, account, profile) for account in own_accounts}
    held = {number for number, account in accounts.items() if account["kind"] in HOLDERS}
    transactions = [_transaction(ctx, row, own, held, evidence.value_minor(row, currency)) for row in rows[::-1]]
    codes = profile.codes
    suspicion_code = codes.suspicious_report if transactions else codes.activity_report
    return Report(
        profile, codes.threshold_report if case.kind == THRESHOLD else suspicion_code, f"CASE-{case.number}", currency,
        ctx.parts.time_ns(), dict.fromkeys(FIELDS, "") | registered_values(main) | dict(entered),
        [one.value for account in own_accounts for one in account.handles if one.key == "msisdn"],
        own[case.account], transactions, [one.alert.rule for one in alerts],
    )  # fmt: skip


def _own_party(ctx: RequestContext, account: ledger_pb2.Account, profile: Profile) -> Party:
    """The balance includes savings, which have no account number that their holder knows."""
    codes, flags = profile.codes, AccountFlag(account.flags)
    status_code = codes.account_frozen if AccountFlag.FROZEN in flags else codes.account_active
    own = OwnAccount(
        AccountKind(account.kind).name.lower(), codes.account_closed if AccountFlag.CLOSED in flags else status_code,
        account.create_time_ns, total_minor(holdings_of(ctx, account.account_number)),
    )  # fmt: skip
    return Party(account.account_number, handle_of(account) or str(account.account_number), account.name, own=own)


def _transaction(
    ctx: RequestContext, row: queries.Row, own: Mapping[int, Party], holders: set[int], amount_minor: int
) -> Transaction:
    payer, payee = (
        own.get(row[side]) or Party(row[side], row[f"{side}_handle"] or str(row[side]), row[f"{side}_name"] or "")
        for side in ("payer", "payee")
    )
    if not {payer.account, payee.account} <= holders:  # A partner's account stands for somebody outside.
        outside = ctx.ask(compliance_pb2.GetOutsidePaymentRequest(payment_id=row["id"])).payment
        if outside.payment_id:
            party = Party(0, outside.number or "-", outside.name, outside.institution or "-")
            payer, payee = (party, payee) if outside.is_incoming else (payer, party)
    description = labels.kind(row["kind"]) + ("" if row["state"] in PAID else f" ({labels.STATES[row['state']][0]})")
    receipt, kind = row["receipt"] or row["id"].hex(), PAYMENT_KINDS.get(row["kind"], "")
    return Transaction(receipt, kind, description, row["time_ns"], amount_minor, payer, payee)
