"""Screening behind one node, over gRPC and with the console's own role."""

import pytest
import sqlalchemy as sa
from alembic.command import stamp, upgrade
from kibubu.compliance.v1.compliance_pb2 import AccountHolder
from kibubu.rails.v1 import rails_pb2

from console.compliance.cases.alerts import alerts_of
from console.compliance.sanctions import lists, screening, subjects
from console.compliance.sanctions.entries import SanctionsList, make_entry
from console.compliance.sanctions.matching import Listed, Match
from console.compliance.sanctions.screening import Screening
from console.database import schema
from console.database.tables.compliance import case_alerts, cases, sanctions_freezes, sanctions_progress
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.products.customers.public import CustomerStates
from node.products.rails import terms
from node.products.rails.jobs.crediting import IncomingPayments
from node.service.accounts.customer_records import CUSTOMER, Customer, Identity
from node.service.payments.screening import BLOCK, Block, BlockedParties
from node.service.product import NodeParts
from tests.console.compliance.test_worker import books, until, working  # noqa: F401

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
LISTED, OTHER = "Barasa Nyondekwa Wamulitse", "Salim Mwachengula"


class Site:
    def __init__(self, made, records):
        self.books, self.node, self.records = made, made.node, records

    def import_list(self, *names, aliases=()):
        entries = [make_entry(name, name, is_person=True, aliases=aliases) for name in names]
        lists.import_list(self.records, SanctionsList("KE", "", entries), "", "amina", 1, allows_removals=True)

    def open(self, name):
        return self.node.account("walletid", f"w{self.node.store.accounts_total}", name=name)

    def record_id(self, account, name, number="27104458", born="1984-06-23"):
        customer = Customer(bytes([account]) * 16, "", name, Identity("national_id", number, born), 0, 0)
        claim = CustomerStates(self.books.view).with_claim("KES", customer, account)
        for command in (claim, CUSTOMER.command(account, customer)):
            self.node.command(put_document=command.put_document)

    def alerts(self):
        with self.records.reading() as db:
            return [one.alert for case in db.scalars(sa.select(cases.c.number)).all() for one in alerts_of(db, case)]

    def change(self, statement):
        with self.records.transaction() as db:
            db.execute(statement)

    def is_frozen(self, account):
        return bool(self.node.store.columns.item(account, Column.FLAGS) & AccountFlag.FROZEN)

    async def screened(self):
        """Wait until the worker has caught up, and return the account of each alert."""

        def is_done():
            with self.records.reading() as db:
                position = db.scalar(sa.select(sanctions_progress.c.position))
                return lists.status(db)["finished_ns"] and position > self.node.store.applied_position

        await until(is_done)
        return sorted(one.account for one in self.alerts())


@pytest.fixture
def site(books, records, monkeypatch):  # noqa: F811
    monkeypatch.setattr(screening, "POLL_EVERY_S", 0.01)
    return Site(books, records)


async def test_a_name_opens_a_case_whenever_it_appears_and_freezes_nothing(site):
    before, renamed = site.open("Wamulitse Barasa"), site.open("Grace Otieno")
    async with working(site.books, site.records, Screening):
        site.import_list(LISTED)
        assert await site.screened() == [before]
        new, later = site.open(LISTED), site.open(OTHER)
        site.node.command(set_name={"account_number": renamed, "name": "Baraza Wamulitse"})
        assert await site.screened() == [before, renamed, new]
        site.import_list(LISTED, OTHER)
        assert await site.screened() == [before, renamed, new, later]
    assert not any(map(site.is_frozen, (before, renamed, new, later)))
    assert "Grace" not in repr(site.alerts())


async def test_a_cleared_match_returns_only_when_the_entry_or_the_customer_changes(site):
    account = site.open(LISTED)
    site.import_list(LISTED)
    async with working(site.books, site.records, Screening):
        await site.screened()
        site.change(case_alerts.update().values(decision=subjects.CLEAR))
        site.import_list(LISTED, OTHER)
        site.node.command(set_name={"account_number": account, "name": LISTED})
        assert await site.screened() == [account]
        site.import_list(LISTED, aliases=["Barry Wamulitse"])
        assert await site.screened() == [account] * 2
        site.record_id(account, LISTED)
        assert await site.screened() == [account] * 3


async def test_screening_everybody_resumes_where_it_was_interrupted(site, monkeypatch):
    accounts, seen, screen = [site.open(LISTED) for _ in range(6)], [], Screening._screen

    def failing_once(self, holders, *rest):
        seen.extend(one.account_number for one in holders)
        if accounts[3] in seen and seen.count(accounts[3]) == 1:
            raise OSError("killed")
        screen(self, holders, *rest)

    monkeypatch.setattr(screening, "PAGE_ACCOUNTS", 1)
    monkeypatch.setattr(Screening, "_screen", failing_once)
    site.import_list(LISTED)
    async with working(site.books, site.records, Screening):
        assert await site.screened() == accounts
    assert [seen.count(one) for one in accounts] == [1, 1, 1, 2, 1, 1]


async def test_each_payment_from_a_listed_outside_party_raises_an_alert_until_it_is_cleared(site):
    site.node.account("system", "KES/partner-hub", kind=AccountKind.LIQUIDITY, flags=0)
    plan = b'currency = "KES"\neffective = 2021-01-01T00:00:00Z\npartners.hub.receives = true'
    site.node.command(
        put_document={"kind": "rails", "key": terms.check_document("", plan), "body": plan, "author": "a"}
    )
    made, customer = site.books, site.books.people["wanjiku"]
    incoming = IncomingPayments(NodeParts(made.view, made.pipeline, made.admission, None, None, None, None, {}))

    async def receive(reference, name):
        fields = {"partner": "hub", "amount_minor": 700, "currency": "KES", "payee": "254712000001"}
        received = await incoming.receive(
            rails_pb2.Incoming(reference=reference, payer_name=name, payer_account="254733000007", **fields)
        )
        assert received.result == rails_pb2.INCOMING_RESULT_CREDITED
        return await site.screened()

    site.import_list(OTHER)
    async with working(made, site.records, Screening):
        await site.screened()
        assert await receive("1", "Grace Otieno") == []
        assert await receive("2", "MWACHENGULA SALEEM") == [customer]
        assert await receive("3", "MWACHENGULA SALEEM") == [customer] * 2
        site.change(case_alerts.update().values(decision=subjects.CLEAR))
        assert await receive("4", "MWACHENGULA SALEEM") == [customer] * 2
        site.change(case_alerts.update().where(case_alerts.c.number == 2).values(decision="confirm_only"))
        assert await receive("5", "MWACHENGULA SALEEM") == [customer] * 3
    assert {(one.rule, len(one.places)) for one in site.alerts()} == {(subjects.OUTSIDE_RULE, 1)}

    # Release 0.3.0 left its confirmations in this state. After an upgrade, they block.
    with site.records.transaction() as db:
        db.exec_driver_sql("ALTER TABLE sanctions_freezes DROP COLUMN party_marks")
        (config := schema._config()).attributes["connection"] = db
        stamp(config, "9")
        upgrade(config, "10")
    blocked, wallet = BlockedParties(site.node.store), site.node.account("msisdn", "254733000007", name="Other Name")
    async with working(made, site.records, Screening):
        await until(lambda: blocked.has("254733000007") and site.is_frozen(wallet))
    (stored,) = BLOCK.page(site.node.store)
    site.node.command(put_document=BLOCK.put(stored.key, Block()).put_document)  # as a restore of the ledger would
    async with working(made, site.records, Screening):
        await until(lambda: blocked.marks)
        site.change(sanctions_freezes.update().values(lifted_ns=2))
        await until(lambda: not blocked.marks and not site.is_frozen(wallet))


async def test_a_listed_phone_number_opens_a_case_even_if_the_name_was_cleared(site):
    account, entry = site.open(LISTED), make_entry("1", LISTED, is_person=True, phones=["0733100004"])
    lists.import_list(site.records, SanctionsList("KE", "", [entry]), "", "amina", 1)
    async with working(site.books, site.records, Screening):
        assert await site.screened() == [account]
        site.change(case_alerts.update().values(decision=subjects.CLEAR))
        site.node.add_handle(account, "msisdn", "254733100004")
        assert await site.screened() == [account] * 2


async def test_the_worker_keeps_every_account_of_a_confirmed_person_frozen_until_it_is_lifted(site):
    account, second, namesake, reused = (
        site.open(name) for name in (LISTED, "Another Name", "A Stranger", "B Stranger")
    )
    site.record_id(account, LISTED)
    site.record_id(namesake, "A Stranger", born="2001-01-01")
    site.import_list(LISTED)
    holders = [
        AccountHolder(account_number=account, create_time_ns=site.node.store.columns.item(account, Column.CREATED_NS)),
        AccountHolder(account_number=reused, create_time_ns=1),  # A restore has given this number to somebody else.
    ]
    with site.records.transaction() as db:
        lists.add_freezes(db, {"alert": 1, "case_number": 1, "list_name": "KE", "reference": LISTED}, holders, 1)
    async with working(site.books, site.records, Screening):
        await until(lambda: site.is_frozen(account))
        site.record_id(second, "Another Name")
        await until(lambda: site.is_frozen(second))
        site.node.command(change_flags={"account_number": account, "remove": AccountFlag.FROZEN})  # by an older leader
        await until(lambda: site.is_frozen(account))
        assert not site.is_frozen(namesake) | site.is_frozen(reused)
        site.change(sanctions_freezes.update().values(lifted_ns=2))
        await until(lambda: not site.is_frozen(account) and not site.is_frozen(second))


async def test_a_restore_screens_everybody_again(site):
    site.import_list(LISTED)
    async with working(site.books, site.records, Screening):
        await site.screened()
    account = site.open(LISTED)
    site.change(sanctions_progress.update().values(position=site.node.store.applied_position + 50))
    async with working(site.books, site.records, Screening):
        await until(site.alerts)
        assert await site.screened() == [account]


async def test_a_restore_during_a_run_over_all_accounts_starts_the_run_again(site, monkeypatch):
    accounts, seen, screen = [site.open(LISTED) for _ in range(3)], [], Screening._screen

    def restored_once(self, holders, *rest):
        seen.extend(one.account_number for one in holders)
        if holders and seen[-1] == accounts[1] and seen.count(accounts[1]) == 1:
            site.change(sanctions_progress.update().values(import_number=0))  # as the feed's reader does
        screen(self, holders, *rest)

    monkeypatch.setattr(screening, "PAGE_ACCOUNTS", 1)
    monkeypatch.setattr(Screening, "_screen", restored_once)
    site.import_list(LISTED)
    async with working(site.books, site.records, Screening):
        await site.screened()
    assert [seen.count(one) for one in accounts] == [2, 2, 1]


def test_a_person_who_gets_the_same_account_number_again_after_a_restore_raises_a_new_alert():
    match = Match(Listed("KE", make_entry("1", LISTED, is_person=True)), 100, LISTED)
    holders = [AccountHolder(account_number=7, name=LISTED, create_time_ns=opened_ns) for opened_ns in (1, 1, 2)]
    first, same, reopened = (subjects.holder_alert(b"secret", one, match).key for one in holders)
    assert first == same != reopened
