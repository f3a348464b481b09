"""Imports partners' statements and settles their differences, also to recover from a restored backup."""

from __future__ import annotations

import tomllib
from collections.abc import Mapping, Sequence
from datetime import date
from pathlib import Path

import click
from kibubu.admin.v1 import admin_pb2
from kibubu.rails.v1 import reconciliation_pb2 as pb
from rich.console import Group
from rich.table import Table
from rich.text import Text

from cluster import confirmation, output
from cluster.operations import documents
from cluster.output import Report
from kibubu_client.currencies import currency_of
from kibubu_client.errors import InvalidRequestError
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.reconciliation import matching
from kibubu_shared.admin.reconciliation.matching import differences
from kibubu_shared.admin.reconciliation.statement import Choices, Line, read_statement
from kibubu_shared.tables.problems import TableError

SETTLEMENTS_MAX = 100  # in one proposal


def read(path: Path, currency: str, choices: Choices) -> tuple[list[Line], str]:
    """Return a statement's lines and the description of its file. Raises KibubuError."""
    try:
        data = path.read_bytes()
        return read_statement(data, path.name, currency, choices), matching.source_of(path.name, data)
    except (OSError, TableError) as error:
        raise InvalidRequestError(f"{path}: {error}") from error


def reconciled(result: matching.Reconciled, currency: str) -> Report:
    first_day, last_day, matched, found = result
    text = Group(Text(f"From {first_day} to {last_day}, payments that match: {matched}"), table(found, currency))
    return Report(text, first_day=str(first_day), last_day=str(last_day), matched=matched, differences=found)


def table(differences: Sequence[pb.Difference], currency: str) -> Table | Text:
    shown = Table("ID", "partner", "day", "direction", "reference", "party", "kind", "ours", "theirs", "open")
    shown.columns[0].no_wrap = True
    for one in differences:
        mismatch, kind = one.mismatch, pb.DifferenceKind.Name(one.kind).removeprefix("DIFFERENCE_KIND_")
        cells = (
            one.difference_id, one.partner, " ".join(each.day for each in mismatch.days),
            "in" if mismatch.is_incoming else "out", mismatch.reference or mismatch.payment_id, mismatch.party,
            kind.lower().replace("_", " "),
            *map(currency_of(currency).text, (one.ours_minor, one.theirs_minor, one.open_minor)),
        )  # fmt: skip
        shown.add_row(*map(Text, cells))
    return shown if differences else Text("No difference is open.")


def propose(caller: Caller, settlements: Sequence[pb.Settlement], evidence: str) -> str:
    return str(ask_leader(caller, pb.ProposeSettlementRequest(settlements=settlements, reason=evidence)).proposal_id)


def approval_hint(proposal_id: str) -> str:
    return f"Proposed. Another person must approve it with: {command_name()} proposal approve {proposal_id} --as NAME"


def import_lost_days(caller: Caller, partner: pb.PartnerDays, path: Path | None) -> None:
    """Reconcile the days that a restore affected. Without a file, the partner has booked nothing on them."""
    lines, source = read(path, partner.currency, Choices()) if path else ([], "no payments, as the operator declared")
    lost, listed = {*map(date.fromisoformat, partner.lost_days)}, {one.day for one in lines}
    if listed and not listed & lost:
        raise InvalidRequestError(f"{path}: has no payment from {min(lost)} to {max(lost)}; if so, answer `none`")
    days = lost | listed
    matching.reconcile(caller, partner.partner, partner.currency, lines, source, min(days), max(days))


def propose_possible(
    caller: Caller, settlements: Sequence[pb.Settlement], evidence: str
) -> tuple[list[str], list[str]]:
    """Return the IDs of the proposals, and the reasons for which settlements had to be left out of them."""
    if len(settlements) <= SETTLEMENTS_MAX:
        try:
            return [propose(caller, settlements, evidence)] if settlements else [], []
        except InvalidRequestError as error:
            if len(settlements) == 1:
                return [], [f"{settlements[0].difference_id}: {error}"]
    middle = len(settlements) // 2
    first, second = (propose_possible(caller, half, evidence) for half in (settlements[:middle], settlements[middle:]))
    return first[0] + second[0], first[1] + second[1]


NO_PAYMENTS = "none"
_BEFORE_RESUMING = (
    "The restore has also undone every freeze, revoked key, cancelled standing order and cancelled consent of the "
    "lost period. Repeat those first, and import the trust account's statement in the console."
)


def recover(caller: Caller, statements: Mapping[str, str], *, write_off: bool, leave_open: bool, yes: bool) -> Report:
    """Take the steps that are possible now, and report the next one. Raises KibubuError."""
    partners = ask_leader(caller, pb.ListReconciledDaysRequest()).partners
    if missing := _import_statements(caller, [*partners], statements, may_ask=confirmation.will_ask(yes=yes)):
        lines = [f"{_wanted(one)} is missing. Pass --statement {_name(one, partners)}=FILE." for one in missing]
        return Report("\n".join(lines), next_step="statements", partners=missing)
    found = {currency: differences(caller, currency) for currency in sorted({one.currency for one in partners})}
    if any(found.values()) and not leave_open:
        return _book(caller, found, write_off=write_off, yes=yes)
    paused = [one.name for one in ask_leader(caller, admin_pb2.ListJobsRequest()).jobs if one.is_paused]
    kept = [name for name in paused if _is_paused_by_operator(caller, name)]
    paused = [name for name in paused if name not in kept]
    if paused:
        confirmation.confirm(f"{_BEFORE_RESUMING}\nThese jobs will be resumed: {', '.join(paused)}.", yes=yes)
    reports = [documents.set_job_paused(caller, name, is_paused=False) for name in paused]
    proposals = [one.fields["proposal_id"] for one in reports if "proposal_id" in one.fields]
    notes = [f"An operator paused {name}. Resume it with `{command_name()} job resume {name}`." for name in kept]
    lines = [str(one.text) for one in reports] + notes
    text = "\n".join(lines) or "No partner waits for a statement, and no job is paused."
    return Report(text, next_step="approve" if proposals else "", proposal_ids=proposals)


def _is_paused_by_operator(caller: Caller, job: str) -> bool:
    body = documents.get_document(caller, "job", job).body
    return bool(tomllib.loads(body.decode("utf-8-sig")).get("paused"))


def _name(partner: pb.PartnerDays, partners: list[pb.PartnerDays]) -> str:
    is_unique = sum(one.partner == partner.partner for one in partners) == 1
    return partner.partner if is_unique else f"{partner.currency}/{partner.partner}"


def _wanted(one: pb.PartnerDays) -> str:
    return f"The {one.currency} statement of {one.partner} for {one.lost_days[0]} to {one.lost_days[-1]}"


def _import_statements(
    caller: Caller, partners: list[pb.PartnerDays], statements: Mapping[str, str], *, may_ask: bool
) -> list[pb.PartnerDays]:
    """Return the partners whose statements are still missing."""
    named, missing = {_name(one, partners): one for one in partners}, []
    if statements.keys() - named.keys() or not all(statements.values()):
        raise InvalidRequestError(f"--statement: must be PARTNER=FILE, with one of the partners {', '.join(named)}")
    for name, partner in named.items():
        if not partner.lost_days:
            continue
        if not (file := statements.get(name, "")) and may_ask:
            question = f"{_wanted(partner)} (a file, '{NO_PAYMENTS}' if it has no payments, or Enter to skip)"
            file = click.prompt(question, default="", show_default=False, err=True)
        if file:
            import_lost_days(caller, partner, None if file == NO_PAYMENTS else Path(file))
        else:
            missing.append(partner)
    return missing


def _is_lost(one: pb.Difference) -> bool:
    """Return whether the ledger lacks a payment, its end or its reversal. A second booking needs a decision."""
    has_ended = bool(one.receipt) and not one.is_pending
    return one.kind == pb.DIFFERENCE_KIND_ONLY_THEIRS and has_ended == (one.open_minor < 0)


def _book(caller: Caller, found: dict[str, list[pb.Difference]], *, write_off: bool, yes: bool) -> Report:
    settlements, differing = [], [one for each in found.values() for one in each]
    for currency in found if not output.is_json() else ():
        output.console(pipe_width=200).print(table(found[currency], currency))
    for one in filter(_is_lost, differing):
        if (is_known := one.customer_account or one.mismatch.is_incoming) or write_off:
            by = pb.SETTLED_BY_CUSTOMER if is_known else pb.SETTLED_BY_OPERATOR
            settlements.append(pb.Settlement(difference_id=one.difference_id, by=by))
    if settlements:
        losses = sum(one.by == pb.SETTLED_BY_OPERATOR for one in settlements)
        plan = f"This proposes to book {len(settlements) - losses} of them to customers, and {losses} to fee revenue."
        confirmation.confirm(plan, yes=yes)
    proposals, refusals = propose_possible(caller, settlements, "Lost in a restore")
    lines = [*refusals, *map(approval_hint, proposals)]
    if left := len(differing) - len(settlements) + len(refusals):
        lines.append(
            f"Differences that need a decision: {left}. Use `{command_name()} rails settle`, pass --write-off for the "
            "payments whose payer is unknown, or pass --leave-open to resume now."
        )
    text, step = "\n".join([*lines, "Then run this command again."]), "approve" if proposals else "settle"
    return Report(text, next_step=step, proposal_ids=proposals, differences=differing, refusals=refusals)
