"""Each bank line becomes float once, whatever its formats, their order and the spelling of its account."""

import asyncio
import random
from contextlib import closing, suppress
from dataclasses import replace
from datetime import timedelta
from itertools import combinations, count

import pytest
from kibubu.staff.v1 import staff_pb2

from console.database.tables import bank as tables
from console.errors import RefusedError
from console.finance.bank import accounts
from console.finance.bank.coverage import latest_position
from console.finance.bank.evidence import FOUND, NOT_DUE, REVERSED, BankEvidence
from console.finance.bank.files import read_statements
from console.finance.bank.layout import guess_layout, read_grid
from console.finance.bank.statement import account_form
from console.finance.bank.table import Given, TableReader
from console.index.tables import issues
from kibubu_client.bank_references import is_same_account
from kibubu_shared.tables.problems import TableError
from kibubu_shared.tables.table import ReadOptions
from node.ledger.columns import AccountKind
from node.products.treasury.records import LINES, FloatLine
from tests.console.days.test_finance import camt
from tests.console.finance.bank.desk import TODAY, day, statement
from tests.service.one_node import OneNode, raw
from tests.service.products.rails.test_deposits import WAITS, Trust
from tests.service.products.rails.test_incoming import allocate

SPELLINGS = ["0100200300", "100-200-300", "EXMPKENA/0100200300", "GB29EXMP6016130100200300", "0100200300 KES"]


def table(path, text, name="A"):
    path.write_text(text)
    grid = read_grid(path, ReadOptions())
    return TableReader(grid, guess_layout(grid)[0], "KES").statement(account_form(name), Given())


class Day:
    """Four agents deposit equal amounts. Staff request float for every open line, and check only what is in doubt."""

    def __init__(self, bank, trust, path, seed):
        self.bank, self.trust, self.path, self.rng, self.ids = bank, trust, path, random.Random(seed), count(10**6)
        self.agents = [str(30001 + at) for at in range(4)]
        self.references = dict(
            zip(self.agents, self.rng.sample(["FT771/23", "FT7712/3", "FT88001", "FT88002"], 4), strict=True)
        )
        trust.accounts |= {one: trust.node.account("agent", one, kind=AccountKind.AGENT) for one in self.agents}
        bank.today = (trust.today - day(0)).days

    def download(self, booked):
        rng, today, name = self.rng, self.trust.today, self.rng.choice(SPELLINGS)
        lines = [(self.references[one], f"AGENT {one}") for one in rng.sample(self.agents[:booked], booked)]
        form, has_references = rng.choice(["csv", "mt940", "camt"]), rng.random() < 0.5
        if form == "csv":
            rows = (
                f"{today},{own * has_references},Cash {text},50.00,,{50 * at}.00\n"
                for at, (own, text) in enumerate(lines, 1)
            )
            return [table(self.path, "Date,Ref,Details,Credit,Debit,Balance\n" + "".join(rows), name)]
        if form == "camt":
            return read_statements(camt(name, today, today, 0, *((today, 5_000, *one) for one in lines)))
        on = f"{today:%y%m%d}"
        rows = "".join(
            f":61:{on}C50,NTRFNONREF//{own if has_references else 'M' + text[-5:]}\n:86:{text}\n" for own, text in lines
        )
        return read_statements(f":25:{name}\n:60F:C{on}KES0,\n{rows}:62F:C{on}KES{50 * booked},\n".encode())

    def index(self):
        store = self.trust.node.store
        for one in LINES.page(store):
            if (found := store.lookup_transfer(int(one.key, 16))) and not found.outcome["status"]:
                self.bank.issue(one.key, self.bank.today, one.value.amount_minor, one.value.reference)

    async def request(self, line):
        trust, evidence, loop = self.trust, BankEvidence(self.bank.scope), asyncio.get_running_loop()
        row, agent = evidence.line(int(line.id)), line.text[-5:]
        request = staff_pb2.MoveFloatRequest(
            transfer_id=raw(next(self.ids)), account_number=trust.accounts[agent], amount_minor=row.amount_minor,
            reference=evidence.reference_of(row),
        )  # fmt: skip

        def ask(request):
            fields = {field.name: value for field, value in request.ListFields()}
            return asyncio.run_coroutine_threadsafe(trust.call("MoveFloat", **fields), loop).result()

        with suppress(RefusedError):
            answer = await asyncio.to_thread(evidence.move, request, evidence.of_line(row), [], ask)
            if answer.status_name == WAITS:
                shown = (await trust.call("GetProposal", proposal_id=answer.proposal_id)).proposal
                decision = {"proposal_id": shown.proposal_id, "digest": shown.digest}
                await trust.call("DecideProposal", "finance/baraka", approve=not trust.available(agent), **decision)

    async def notify(self, agent):
        trust = self.trust
        await trust.notify(trust.entry(self.references[agent], f"AGENT {agent}"), account=self.rng.choice(SPELLINGS))
        for held in await trust.in_suspense():
            await trust.approve(await allocate(trust, held, "" if trust.available(agent) else agent))

    def restore_console(self):
        with self.bank.scope.transaction() as db:
            for name in (
                "bank_accounts",
                "bank_statements",
                "bank_lines",
                "settlements",
                "settled_lines",
                "settled_issues",
            ):
                db.execute(getattr(tables, name).delete())

    async def run(self):
        bank, rng = self.bank, self.rng
        for booked in (*rng.choices(range(1, 5), k=3), 4):
            if rng.random() < 0.2:
                self.restore_console()
            if rng.random() < 0.6:
                await self.notify(rng.choice(self.agents))
            if rng.random() < 0.7:  # Otherwise the search index lags.
                self.index()
            bank.take(*self.download(booked))
            bank.matches.auto_match()
            for line in bank.matches.open_lines():
                await self.request(line)
        await self.notify(rng.choice(self.agents))
        assert [self.trust.available(one) for one in self.agents] == [5_000] * 4
        assert latest_position(bank.scope).total_minor == 20_000


async def run_day(bank, folder, seed):
    node = OneNode(folder / "node")
    with closing(node.store):
        await Day(bank, Trust(node), folder / "bank.csv", seed).run()


@pytest.mark.parametrize("seed", [0, 1, 10, 36, 72, 79])
async def test_each_line_becomes_float_exactly_once(bank, tmp_path, seed):
    await run_day(bank, tmp_path, seed)


async def test_the_property_fails_without_the_register(bank, tmp_path, monkeypatch):
    monkeypatch.setattr(FloatLine, "may_repeat", lambda *_: False)
    with pytest.raises(AssertionError, match="10000"):
        await run_day(bank, tmp_path, 36)


@pytest.mark.parametrize(
    ("morning", "left"), [("FT26361AA", ["By FT26361BB"]), ("Cash", ["By FT26361AA", "By FT26361BB"])]
)
def test_lines_of_one_amount_are_told_apart_by_their_words_or_by_a_person(bank, morning, left):
    bank.take(statement(0, (1, 500, morning)))
    bank.issue("i", 1, 500)
    bank.match(bank.matches.open_lines(), ["i"])
    bank.take(statement(0, (1, 500, "By FT26361BB"), (1, 500, "By FT26361AA")))
    bank.matches.auto_match()
    assert sorted(one.text for one in bank.matches.open_lines()) == left
    assert len(bank.matches.open_entries()) == len(left) - 1
    assert bank.accounts.turnover(bank.accounts.named("A"), day(1)) == (2, 1_000, 0)


@pytest.mark.parametrize(("debit", "verdict"), [("UNPAID FT26360CH", REVERSED), ("Item 7", FOUND)])
def test_a_reversal_is_shown_and_a_certain_one_stops_the_approval(bank, debit, verdict):
    bank.take(statement(0, (1, 500, "FT26360CH"), (2, -500, debit)))
    evidence, sent = BankEvidence(bank.scope), []
    found = evidence.of_float(500, "FT26360CH")
    assert (found.verdict, [one.text for one in found.reversals]) == (verdict, [debit])
    if verdict == REVERSED:
        with pytest.raises(RefusedError, match="has reversed"):
            evidence.reserve_for_approval(500, "FT26360CH", list)
    with suppress(RefusedError):
        request = staff_pb2.MoveFloatRequest(reference="FT26360CH")
        evidence.move(request, found, [], lambda one: sent.append(one.bank_line.doubt) or staff_pb2.MoveFloatResponse())
    assert sent == [staff_pb2.DOUBT_REVERSAL] * (verdict == FOUND)


def test_a_value_date_counts_even_if_an_earlier_file_lacked_it(bank, tmp_path):
    bank.take(statement(0, (TODAY, 500, "FT26360")))
    text = f"Date,Value date,Credit,Debit,Balance\n{day(TODAY)},{day(TODAY) + timedelta(1)},5.00,,5.00\n"
    bank.take(table(tmp_path / "bank.csv", text))
    for bank.today, verdict in ((TODAY, NOT_DUE), (TODAY + 1, FOUND)):
        assert BankEvidence(bank.scope).of_float(500, "FT26360").verdict == verdict


def test_only_spellings_of_one_number_are_the_same_account():
    assert all(is_same_account(*pair) for pair in combinations([*SPELLINGS, "EXMPKE22XXX/0100200300"], 2))
    for other in ("1100200300", "01002003001", "OTHRKENA/0100200300", "GB29EXMP6016130100200301"):
        assert not is_same_account("EXMPKENA/0100200300", other)


def test_an_account_that_already_has_two_names_counts_once(bank, monkeypatch):
    bank.take(statement(0, (28, 900), name="0100200300"))
    later = statement(900, (29, -1), name="EXMPKENA0100200300")
    with pytest.raises(TableError, match="one account must keep one name"):
        bank.take(replace(later, bank_account="MAIN"))
    monkeypatch.setattr(accounts, "is_same_account", str.__eq__)  # as in release 0.3.0
    bank.take(later)
    position = latest_position(bank.scope)
    assert (position.total_minor, position.gaps[0].kind) == (899, "twice")


def test_a_line_whose_float_a_restored_ledger_has_lost_is_open_again(bank):
    bank.take(statement(0, (1, 500, "FT26359"), (2, 500, "FT26360")))
    bank.issue("kept", 1, 500, "FT26359")
    bank.issue("lost", 2, 500, "FT26360")
    assert bank.matches.auto_match() == 2
    with bank.scope.index.writing() as db:
        db.execute(issues.delete().filter_by(id="lost"))
    bank.matches.auto_match()
    assert [one.text for one in bank.matches.open_lines()] == ["FT26360"]
