"""The console in front of one real ledger node, both in this process and without gRPC."""

import asyncio
import threading
from contextlib import nullcontext

from console.access.roster import Roster
from console.index import writer
from kibubu_client.errors import InvalidRequestError
from kibubu_client.reasons import METADATA
from tests.console.index.watched import take_pages
from tests.service.outputs.audit.bank import Bank
from tests.service.street import AbortedError


class Office:
    """`bank` runs on its own event loop. Its calls pass the node's role checks, as the logged-in user."""

    def __init__(self, served, invite, folder, monkeypatch):
        self.served, self._invite, self._loop = served, invite, asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()

        async def start():
            return Bank(folder)

        self.bank = self.run(start())
        served.now_ns = self.bank.leader.view.time_ns()
        monkeypatch.setattr(
            Roster, "caller_of", lambda _, member, key: _Caller(self, f"{member.person.role}/{member.name}")
        )
        monkeypatch.setattr(Roster, "own_caller", lambda _: nullcontext(_Caller(self, "review/review")))

    def run(self, work):
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def user(self, name, role, now_ns=0):
        """Log a new user in, and set the console's clock to `now_ns` or else to the ledger's."""
        client = self._invite(self.served, name, role).begin().client
        self.served.now_ns = now_ns or self.bank.leader.view.time_ns()
        return client

    def index(self):
        """Put everything that has happened into the empty search index."""
        store, position, offset, pages = self.bank.store, 1, 0, []
        while position <= store.applied_position:
            wanted = {"payments": True, "transfers": True, "notices": True, "all_brief": True}
            page = self.bank.feed.read(position, offset, store.applied_position, **wanted)
            position, offset, pages = page.position, page.offset, [*pages, page.content]
        numbers = range(1, store.accounts_total + 1)
        accounts = self.run(self.bank.call("LookupAccounts", "review/review", account_numbers=numbers)).accounts
        with self.served.parts.index.writing() as db:
            writer.take_accounts(db, accounts)
            take_pages(db, pages)

    def close(self):
        async def stop():
            self.bank.close()

        self.run(stop())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


class _Caller(nullcontext):
    def __init__(self, office, who):
        super().__init__(self)
        self._office, self._who = office, who

    def leader(self, _method, request, _deadline_s=None):
        name, why = request.DESCRIPTOR.name.removesuffix("Request"), b"".join(one for _, one in METADATA.get() or ())
        fields = {field.name: value for field, value in request.ListFields()}
        try:
            return self._office.run(self._office.bank.call(name, self._who, why=why, **fields))
        except AbortedError as error:
            raise InvalidRequestError(str(error)) from error

    report = leader

    def follow_files(self):
        """There are no certificate files."""

    close = follow_files
