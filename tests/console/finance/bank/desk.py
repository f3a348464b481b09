"""The reconciliation of one currency, without pages or a ledger."""

from dataclasses import replace
from datetime import date, timedelta

import sqlalchemy as sa

from console.database.columns import upsert
from console.database.tables import metadata
from console.finance.bank.accounts import BankAccounts
from console.finance.bank.adjustments import Adjustments
from console.finance.bank.matches import Matches
from console.finance.bank.scope import Scope
from console.finance.bank.statement import BankLine, Statement
from console.index.tables import issues
from kibubu_client.country_clock import day_of_date
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.ids import new_id

KES = currency_of("KES")
TODAY = 30


def day(number):
    return date(2026, 10, 31) + timedelta(days=number)


def statement(opening_minor, *lines, name="A", days=None):
    """Each line is a day, an amount, and maybe a text."""
    made = [BankLine(day(number), minor, "", "".join(text)) for number, minor, *text in lines]
    first, last = days or (min(lines)[0], max(lines)[0])
    return Statement(
        name, "KES", day(first), day(last), opening_minor, opening_minor + sum(one[1] for one in lines), made
    )


def ids(items):
    return {one.id for one in items}


class Index:
    """A search index that is as far as the test says."""

    def __init__(self, index):
        self.reading, self.writing, self.as_of_ns = index.reading, index.writing, 1 << 62


class Desk:
    def __init__(self, records, index):
        self.today, self.trail = TODAY, []
        self.scope = Scope(records, Index(index), KES, self.now_ns, "amina", lambda *entry: self.trail.append(entry))
        self.accounts, self.matches, self.adjustments = (
            one(self.scope) for one in (BankAccounts, Matches, Adjustments)
        )
        self.checker = Adjustments(replace(self.scope, person="baraka"))

    def now_ns(self):
        return KES.clock.start_ns(day(self.today)) + 12 * 3_600 * 10**9

    def take(self, *statements, content=None):
        return self.accounts.import_file(statements, "statement.csv", content or repr(statements).encode())

    def issue(self, key, number, amount_minor, text="", ledger=404):
        row = {"id": key, "ledger": ledger, "day": day_of_date(day(number)), "amount_minor": amount_minor}
        with self.scope.index.writing() as db:
            upsert(db, issues, row | {"account": 0, "text": text, "place": 0})

    def match(self, lines, entries=(), note="", request_id=None):
        return self.adjustments.match(request_id or new_id(), ids(lines), set(entries), note)

    def everything(self):
        with self.scope.records.reading() as db:
            return {name: db.execute(sa.select(table)).all() for name, table in metadata.tables.items()}
