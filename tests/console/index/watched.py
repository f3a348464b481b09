"""A town whose balances are noted after each entry of its log, and the index that its feed gives."""

from pathlib import Path

from kibubu.feed.v1 import feed_pb2
from kibubu.ledger.v1 import ledger_pb2

from console.index import writer
from node.ledger.columns import AccountKind, Column
from node.outputs.feed.events import FeedReader
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.servicers.ledger import LedgerServicer
from tests.service import every_kind
from tests.service.every_kind.all_ways import WAYS
from tests.service.every_kind.circumstances import COLUMNS, Scene
from tests.service.every_kind.ways import Case
from tests.service.one_node import PIN_KEY
from tests.service.town import KES, Town

DAY_S = 86_400


def rows(db, query):
    return [tuple(row) for row in db.exec_driver_sql(query)]


def take(db, events):
    take_pages(db, [feed_pb2.FollowResponse(events=events)])


def take_pages(db, pages):
    writer.prepare(db, pages, writer.accounts_of(pages)).write(db, 0)


class Watched(Town):
    def __init__(self, folder):
        super().__init__(folder, Path(every_kind.__file__).with_name("prices.toml"))
        self.closing = {}  # by day: the balances of all accounts, as the ledger itself has them
        write = self.node.write

        def noting(data):
            result = write(data)
            rows = self.node.store.columns[: self.node.store.accounts_total + 1]
            self.closing[self.day] = rows[:, Column.CREDITS_POSTED] - rows[:, Column.DEBITS_POSTED]
            return result

        self.node.write = noting

    @property
    def day(self):
        """In Nairobi and Kampala."""
        return (self.node.store.last_timestamp_ns // 10**9 + 3 * 3_600) // DAY_S

    async def play(self, way, to="customer", circumstance="paid", ledger=KES):
        """One cell of tests/service/every_kind/answers.txt."""
        case = Case(self, WAYS[way].leader(self), ledger)
        WAYS[way].people(case, AccountKind[to.upper()], 0)
        scene = Scene(WAYS[way], case)
        await scene.set_up()
        await COLUMNS[circumstance](scene)
        return case

    def events(self):
        return [event for page in self.pages(brief=False) for event in page.events]

    def pages(self, position=1, *, brief=True):
        reader, last = FeedReader(self.node.store, self.leader().view), self.node.store.applied_position
        offset, pages = 0, []
        while position <= last:
            page = reader.read(position, offset, last, payments=True, transfers=True, notices=True, all_brief=brief)
            position, offset = page.position, page.offset
            pages.append(page.content)
        return pages

    async def accounts(self):
        node, leader = self.node, self.leader()
        barrier, guard = ReadBarrier(node, lambda: ""), Guard(node, leader.metrics, lambda: "")
        servicer = LedgerServicer(node.store, leader.admission, barrier, guard, PIN_KEY, None)
        request = ledger_pb2.LookupAccountsRequest(account_numbers=range(1, node.store.accounts_total + 1))
        return (await servicer.LookupAccounts(request, None)).accounts

    async def indexed(self, db, position=1):
        writer.take_accounts(db, await self.accounts())
        take_pages(db, self.pages(position))
        return db
