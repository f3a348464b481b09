"""This module lays out the monthly return as the sheets of a workbook."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from datetime import timedelta

import sqlalchemy as sa

from console import labels
from console.compliance.monitoring.activity import OWN_MOVES
from console.compliance.returns import figures, incidents
from console.compliance.returns.figures import Counted, Month, TieOut, tie_out
from console.finance.balances import TAX_TITLES, balance_rows, obligation_of, split_rows, tax_rows, tax_wording
from console.finance.bank.coverage import Reports, position_on
from console.finance.bank.scope import Scope
from console.finance.books import REVENUE_TITLES, type_name
from console.index import queries
from console.languages import N_
from console.limits import RETURN_READ_S_MAX
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Percent, Sheet, Total
from console.web.templates import time_text
from kibubu_shared.admin.reports import books

_SUMS = ("payments", "amount_minor", "fee_minor", "duty_minor", "commission_minor")
_Rows = list[Sequence[Cell]]


class MonthlyReturn:
    """The return of a month that has ended, and that the search index covers.

    `warnings` says why it is not ready to be filed.
    """

    def __init__(self, ctx: RequestContext, month: Month) -> None:
        self._ctx, self._month = ctx, month
        self._worded = tax_wording(ctx, month.currency)
        self._summary: _Rows = []
        self.warnings: list[str] = []
        # The other sources are read first, so that the index's snapshot does not stay open while they answer.
        trial = books.trial_balance(ctx.caller, month.last, {month.currency.number}, first_day=month.first)
        with ctx.parts.roster.own_caller() as caller:  # finance and compliance may not list single labels
            fraud_labels = list(figures.fraud_labels(caller, month))
        complaint_times = figures.complaint_times(ctx.parts.records, month)
        with ctx.parts.index.reading(RETURN_READ_S_MAX) as db:
            by_kind = _by_kind(db, month)
            by_tax = tax_rows(ctx, db, month.currency, *month.ledger_and_days[1:])
            tie = tie_out(db, month, {kind: sums[1] for kind, sums in by_kind.items()}, trial)
            account_counts = figures.account_counts(db, month)
            reported, unknown = figures.reported_fraud(db, month, fraud_labels)
            stopped, repaid = figures.stopped_payments(db, month), figures.paid_to_victims(db, month)
            complaints = figures.complaints(db, month, complaint_times)
        details = [
            self._payments(by_kind), self._accounts(account_counts), self._trust(),
            self._fraud(reported, stopped, repaid, unknown), self._complaints(complaints), self._incidents(),
            self._tie_out(tie), self._trial_balance(tie),
        ]  # fmt: skip
        if by_tax:
            details.append(self._sheet(N_("Taxes"), TAX_TITLES, by_tax))
        self.sheets = [self._first_sheet(), *details]

    def _sheet(self, name: str, titles: Iterable[str], rows: _Rows) -> Sheet:
        say, month = self._ctx.say, self._month
        heading = f"{say(N_('Monthly return'))}, {month.currency.letters}, {month}: {say(name)}"
        return Sheet(say(name), heading, [*map(say, titles)], rows)

    def _money(self, *amounts_minor: int) -> list[Cell]:
        return [Amount(minor, self._month.currency) for minor in amounts_minor]

    def _summarise(self, label: str, cell: Cell) -> None:
        self._summary.append([self._ctx.say(label), cell])

    def _first_sheet(self) -> Sheet:
        ctx, say, month = self._ctx, self._ctx.say, self._month
        rows: _Rows = [
            Total([say(N_("Status")), say(N_("Incomplete") if self.warnings else N_("Complete"))]),
            *([warning, ""] for warning in self.warnings),
            [say(N_("First day")), str(month.first)],
            [say(N_("Last day")), str(month.last)],
            [say(N_("Time zone")), str(month.currency.clock)],
            [say(N_("Currency")), month.currency.letters],
            [say(N_("Created")), time_text(ctx.parts.time_ns(), month.currency.letters)],
            *self._summary,
        ]
        return self._sheet(N_("Summary"), (N_("Details"), N_("Result")), rows)

    def _payments(self, by_kind: dict[int, list[int]]) -> Sheet:
        say = self._ctx.say
        paid = {kind: sums for kind, sums in by_kind.items() if kind not in OWN_MOVES}
        rows: _Rows = [[say(labels.kind(kind)), sums[0], *self._money(*sums[1:])] for kind, sums in paid.items()]
        count, *amounts_minor = (sum(sums[at] for sums in paid.values()) for at in range(len(_SUMS)))
        rows.append(Total([say(N_("Total")), count, *self._money(*amounts_minor)]))
        rows += (
            [say(N_("Not in the total: {kind}"), kind=say(labels.kind(kind))), sums[0], *self._money(*sums[1:])]
            for kind, sums in by_kind.items()
            if kind in OWN_MOVES
        )
        self._summarise(N_("Payments"), count)
        self._summarise(N_("Value of payments"), *self._money(amounts_minor[0]))
        return self._sheet(N_("Payments"), map(self._worded, REVENUE_TITLES), rows)

    def _accounts(self, counts: dict[int, list[int]]) -> Sheet:
        customers, agents, *_ = counts.values()
        self._summarise(N_("Active customers"), customers[2])
        self._summarise(N_("Active agents"), agents[2])
        titles = (
            N_("Kind"), N_("Opened so far"), N_("Opened in the month"), N_("Active in the month"),
            N_("Active in 90 days"),
        )  # fmt: skip
        rows: _Rows = [[self._ctx.say(labels.account_kind(kind)), *row] for kind, row in counts.items()]
        return self._sheet(N_("Accounts"), titles, rows)

    def _trust(self) -> Sheet:
        ctx, say, month, scope = self._ctx, self._ctx.say, self._month, Scope.of(self._ctx)
        bank, owed = position_on(scope, month.last), obligation_of(balance_rows(ctx, month.last, month.last))
        surplus_minor = bank.total_minor - owed.total_minor
        days = (month.first + timedelta(days=later) for later in range(month.last.day))
        signed = [versions[0].report for day in days if (versions := Reports(scope).signed(day))]
        gaps = [f"{say(N_('Trust account'))}: {say(gap.sentence)}" for gap in bank.gaps]
        self.warnings += gaps

        def line(label: str, minor: int, of_minor: int = 0) -> list[Cell]:
            return [label, *self._money(minor), Percent(minor, of_minor) if of_minor > 0 else ""]

        coverage: Cell = Percent(bank.total_minor, owed.total_minor) if owed.total_minor > 0 else ""
        coverage = say(N_("Incomplete")) if gaps else coverage
        self._summarise(N_("Trust coverage"), coverage)
        rows: _Rows = [
            *(line(one.account, one.balance_minor, bank.total_minor) for one in bank.balances),
            Total(line(say(N_("Bank balance")), bank.total_minor)),
            line(say(N_("E-money issued")), owed.issued_minor),
            line(say(N_("Held by or due from partners")), owed.partners_minor),
            line(say(N_("Expenses not covered by fees")), owed.overdrawn_minor),
            line(say(N_("Owed by the savings bank")), max(-owed.to_savings_bank_minor, 0)),
            Total(line(say(N_("Required balance")), owed.total_minor)),
            line(say(N_("Surplus") if surplus_minor >= 0 else N_("Shortfall")), abs(surplus_minor)),
            Total([say(N_("Trust coverage")), "", coverage]),
            [say(N_("Days with a signed reconciliation")), len(signed), ""],
            [say(N_("Of which with a shortfall")), sum(one.surplus_minor < 0 for one in signed), ""],
            *([gap, "", ""] for gap in gaps),
        ]
        return self._sheet(N_("Trust account"), (N_("At the end of the month"), N_("Result"), N_("Share")), rows)

    def _fraud(
        self, reported: list[Counted], stopped: list[Counted], repaid: list[tuple[str, int]], unknown: int
    ) -> Sheet:
        say = self._ctx.say
        rows: _Rows = [[say(label), count, *self._money(minor)] for label, count, minor in (*reported, *stopped)]
        rows += ([say(label), "", *self._money(minor)] for label, minor in repaid if minor)
        label, _, lost_minor = reported[1]
        self._summarise(label, *self._money(lost_minor))
        if unknown:
            rows.append([say(N_("Confirmed fraud that is not in the search index, in any currency")), unknown, ""])
            if self._ctx.parts.config.file.database.retention_months:  # otherwise, these are raw transfers
                self.warnings.append(f"{rows[-1][0]}: {unknown}")
        return self._sheet(N_("Fraud"), (N_("Details"), N_("Payments"), N_("Amount")), rows)

    def _complaints(self, counts: list[tuple[str, int]]) -> Sheet:
        self._summarise(*counts[1])
        self._summarise(*counts[-1])
        rows: _Rows = [[self._ctx.say(label), count] for label, count in counts]
        return self._sheet(N_("Complaints"), (N_("Details"), N_("Result")), rows)

    def _incidents(self) -> Sheet:
        say, span_ns, letters = self._ctx.say, self._month.span_ns, self._month.currency.letters
        found = incidents.between(self._ctx.parts.records, *span_ns)
        outages = [one for one in found if one["kind"] == incidents.OUTAGE]
        self._summarise(N_("Outages"), len(outages))
        self._summarise(N_("Minutes with an outage"), incidents.minutes_within(outages, *span_ns))
        self._summarise(N_("Security incidents"), sum(one["kind"] == incidents.SECURITY for one in found))
        rows: _Rows = [
            [
                say(incidents.KINDS[one["kind"]]), say(incidents.SERVICES[one["service"]]),
                time_text(one["start_ns"], letters), time_text(one["end_ns"], letters),
                incidents.minutes_within([one], *span_ns), one["description"],
            ]
            for one in found
        ]  # fmt: skip
        titles = N_("Kind"), N_("Service"), N_("Start"), N_("End"), N_("Minutes in the month"), N_("Details")
        return self._sheet(N_("Incidents"), titles, rows)

    def _tie_out(self, tie: TieOut) -> Sheet:
        ctx, say = self._ctx, self._ctx.say
        difference_minor = tie.debits_minor - tie.explained_minor
        self._summarise(N_("Difference from the trial balance"), *self._money(difference_minor))
        if not tie.agrees:
            self.warnings.append(say(N_("The figures do not agree with the trial balance. Do not file this return.")))
        rows: _Rows = [
            *([say(self._worded(label)), *self._money(minor)] for label, minor in tie.of_payments),
            *(
                [say(N_("Not part of a payment: {type}"), type=type_name(ctx, code, self._worded)), *self._money(minor)]
                for code, minor in tie.of_transfers.items()
            ),
            Total([say(N_("Total")), *self._money(tie.explained_minor)]),
            [say(N_("Debits in the trial balance")), *self._money(tie.debits_minor)],
            Total([say(N_("Difference")), *self._money(difference_minor)]),
        ]
        return self._sheet(N_("Tie-out"), (N_("Details"), N_("Amount")), rows)

    def _trial_balance(self, tie: TieOut) -> Sheet:
        say, named = self._ctx.say, list[tuple[str, list[int]]]()
        both_sides = [row for row in tie.trial if row.kind in books.COUNTERPARTS]
        counterparts = split_rows(self._ctx, both_sides, self._month.first, self._month.last)
        for row in tie.trial:
            opening_minor = row.balance_minor + row.span_debits_minor - row.span_credits_minor
            rest = [opening_minor, row.span_debits_minor, row.span_credits_minor, row.balance_minor]
            rest += tie.indexed.get(row.kind, (0, 0))
            for one in (one for one in counterparts if one.account and one.kind == row.kind):
                moved = one.debits_minor, one.credits_minor
                named.append((one.name, own := [one.opening_minor, *moved, one.closing_minor, *moved]))
                rest = [whole - part for whole, part in zip(rest, own, strict=True)]
            named.append((say(labels.account_kind(row.kind)), rest))
        rows: _Rows = [[name, *self._money(*sums)] for name, sums in named]
        totals_minor = (sum(sums[at] for _, sums in named) for at in range(6))
        rows.append(Total([say(N_("Total")), *self._money(*totals_minor)]))
        titles = (
            N_("Accounts"), N_("Opening"), N_("Debits"), N_("Credits"), N_("Closing"), N_("Debits in this return"),
            N_("Credits in this return"),
        )  # fmt: skip
        return self._sheet(N_("Trial balance"), titles, rows)


def _by_kind(db: sa.Connection, month: Month) -> dict[int, list[int]]:
    """Return the sums of the payments that were completed in the month, by kind."""
    by_kind: dict[int, list[int]] = defaultdict(lambda: [0] * len(_SUMS))
    for row in queries.revenue(db, *month.ledger_and_days):
        for at, name in enumerate(_SUMS):
            by_kind[row["kind"]][at] += row[name]
    return dict(sorted(by_kind.items()))
