"""Imports partners' statements and settles their differences, for `kibubu rails`."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date
from pathlib import Path

from kibubu.rails.v1 import reconciliation_pb2 as pb
from rich.console import Group
from rich.table import Table
from rich.text import Text

from cluster.output import Report
from kibubu_client.currencies import currency_of
from kibubu_client.errors import InvalidRequestError
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.reconciliation import matching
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
