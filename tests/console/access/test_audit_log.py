import asyncio
import hashlib
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from kibubu.staff.v1.staff_pb2 import AuditLogAnchor
from sqlalchemy.exc import DBAPIError

from console import labels
from console.access import audit_log
from console.access.audit_log import AuditLog, Outcome, anchors_in_ledger, keep_anchoring, verify
from console.database.audit_chain import hash_of
from console.database.tables.access import trail
from console.languages import say
from console.records import Records
from node.outputs import audit_servicer
from node.service.rpc.errors import InvalidRequestError
from tests.console.database.released import released_file
from tests.service.staff.desk import Desk


def anchor_of(log):
    number, hashed = log.head()
    return AuditLogAnchor(entry_number=number, hash=hashed, timestamp_ns=1_800_000_000 * 10**9)


@pytest.fixture
def log(records):
    """A log of six entries, whose times are 10, 20 and so on."""
    made = AuditLog(records, iter(range(10, 1_000, 10)).__next__)
    for number in range(6):
        made.add(
            ("amina", "baraka")[number % 2], "finance", ("paid", "proposed", "looked")[number % 3], "/float", "5\0"
        )
    return made


def without_triggers(records, *statements):
    with records.transaction() as db:
        if records.is_postgres:
            db.exec_driver_sql("ALTER TABLE trail DISABLE TRIGGER USER")
        else:
            db.exec_driver_sql("DROP TRIGGER trail_has_no_update")
            db.exec_driver_sql("DROP TRIGGER trail_has_no_delete")
        for statement in statements:
            db.exec_driver_sql(statement)


def test_entries_are_filtered_and_paged(log):
    def numbers(**wanted):
        return [entry["number"] for entry in log.newest(**wanted)]

    assert numbers(person="amina", before=5) == [3, 1]
    assert numbers(from_ns=20, to_ns=50, count=2) == [4, 3]
    assert numbers(action="proposed") == numbers(outcome=Outcome.PENDING) == [5, 2]


def test_the_database_refuses_to_change_the_log(log, records):
    replace = "TRUNCATE trail" if records.is_postgres else "REPLACE INTO trail SELECT * FROM trail WHERE number = 2"
    for statement in ("UPDATE trail SET detail = ''", "DELETE FROM trail WHERE number = 6", replace):
        with pytest.raises(DBAPIError, match="append-only"), records.transaction() as db:
            db.exec_driver_sql(statement)
    found = verify(records, [anchor_of(log)])
    assert (found.entries, found.anchored_entries, found.problems) == (6, 6, [])


@pytest.mark.parametrize(
    ("planted", "problem"),
    [
        ("UPDATE trail SET detail = '50' WHERE number = 3", "Entry 3 does not match its hash."),
        ("UPDATE trail SET outcome = 'done' WHERE number = 2", "Entry 2 does not match its hash."),
        ("DELETE FROM trail WHERE number IN (3, 4)", "The entries from 3 to 4 are missing."),
        ("DELETE FROM trail WHERE number = 1", "The entries from 1 to 1 are missing."),
        (
            "DELETE FROM trail WHERE number > 4",
            "The log ends at entry 4, but it had 6 entries at 2027-01-15T08:00:00Z.",
        ),
        ("DELETE FROM trail", "The log ends at entry 0, but it had 6 entries at 2027-01-15T08:00:00Z."),
    ],
)
def test_verification_finds_an_edit_a_deletion_and_a_truncation(log, records, planted, problem):
    anchor = anchor_of(log)
    without_triggers(records, planted)
    assert verify(records, [anchor]).problems == [problem]


def test_a_chain_that_was_computed_again_differs_from_the_earlier_anchor(log, records):
    before, previous = anchor_of(log), b""
    without_triggers(records, "UPDATE trail SET person = 'juma' WHERE number = 2")
    with records.transaction() as db:
        for entry in reversed(log.newest()):
            previous = hash_of(previous, entry)
            db.execute(trail.update().where(trail.c.number == entry["number"]).values(hash=previous))
    log.add("amina", "finance", "looked")
    assert verify(records, [anchor_of(log)]).problems == []
    (problem,) = verify(records, [anchor_of(log), before]).problems
    assert problem.startswith("The log up to entry 6 differs from the anchor")


def test_consoles_that_write_at_once_form_one_chain(log, records, place):
    with closing(Records(place)) as other, ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda one: one.add("amina", "care", "looked"), [log, AuditLog(other, int)] * 15))
    found = verify(records, [])
    assert (found.entries, found.problems) == (36, [])


def test_the_entries_of_a_released_file_become_the_start_of_the_chain(tmp_path):
    count = len(released_file(tmp_path)["trail"])
    with closing(Records(tmp_path)) as records:
        AuditLog(records, int).add("amina", "care", "looked")
        found = verify(records, [])
    assert (found.entries, found.problems) == (count + 1, [])


def test_the_hash_stays_as_it_is_stored():
    entry = {"number": 1, "time_ns": 2, "person": "é", "role": "r", "action": "a", "subject": "/", "detail": '"'}
    content = b'x[1,2,"\\u00e9","r","a","/","\\"","done"]'
    assert hash_of(b"x", entry | {"outcome": "done"}) == hashlib.sha256(content).digest()


@pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
async def test_the_ledger_keeps_each_new_head_once(tmp_path, monkeypatch):
    class Leader:
        async def call(self, stub, method, request, deadline_s):
            await desk.call(method, "review/console", entry_number=request.entry_number, hash=request.hash)
            anchored.put_nowait(request.entry_number)

    monkeypatch.setattr(audit_log, "AUDIT_ANCHOR_EVERY_S", 0.001)
    monkeypatch.setattr(audit_servicer, "DOCUMENTS_PAGE_MAX", 2)
    desk, anchored = Desk(tmp_path), asyncio.Queue()
    with closing(desk.store), closing(Records(None)) as records:
        log = AuditLog(records, int)
        consoles = [asyncio.create_task(keep_anchoring(log, Leader())) for _ in range(2)]
        for number in (1, 2, 3):
            log.add("amina", "care", "looked")
            assert [await anchored.get() for _ in consoles] == [number, number]
        for task in consoles:
            task.cancel()
        anchors = list(anchors_in_ledger(lambda request: audit_servicer.anchors_page(desk.store, request.page_token)))
        found = verify(records, anchors)
        assert (found.anchors, found.anchored_entries, found.problems) == (3, 3, [])
        for field, wrong in (("hash", b"short"), ("entry_number", 0)):
            with pytest.raises(Exception, match=f"{field}: must"):
                await desk.call("AnchorAuditLog", **{"entry_number": 1, "hash": bytes(32), field: wrong})
        with pytest.raises(InvalidRequestError, match="page_token"):
            audit_servicer.anchors_page(desk.store, "x")


def refresh_of(client):
    """The header with which the script refreshes the last page."""
    return {"x-refresh": "".join(re.findall('data-refresh="([^"]*)"', client.last.text))}


def test_only_the_refresh_of_a_page_that_this_session_has_opened_is_not_recorded(served, invite):
    amina = invite(served).begin()
    client, other = amina.client, amina.log_in()
    client.get("/me")
    for who, path, headers in (
        (client, "/me", {"x-refresh": "1"}),
        (client, "/me?page=2", refresh_of(client)),
        (other, "/me", refresh_of(client)),
    ):
        before = served.parts.audit_log.head()[0]
        assert who.http.get(path, headers=headers).status_code == 200
        assert served.parts.audit_log.head()[0] == before + 1, path
    client.get("/nowhere")  # A view that fails is not recorded.
    assert refresh_of(client) == {"x-refresh": ""}


def test_a_page_that_records_nothing_a_failed_form_and_a_denial_are_recorded(served, invite):
    client = invite(served).begin().client
    first = served.parts.audit_log.head()[0]
    client.get("/me")
    client.http.get("/me", headers=refresh_of(client))
    client.post("/me/password", password="x", new_password="short", again="short")
    client.get("/trust")
    entries = [one for one in reversed(served.parts.audit_log.newest()) if one["number"] > first]
    assert [(one["action"], say("en", labels.subject(one["subject"])), one["outcome"]) for one in entries] == [
        ("looked", "Your login", "done"),
        ("submitted", "Your login: password", "failed"),
        ("asked_for", "Trust account", "denied"),
    ]
    assert entries[1]["detail"].startswith("A password must have")


@pytest.mark.parametrize(
    ("path", "words"),
    [("/accounts/7/freeze", "Account #7: freeze"), ("/bulk", "Bulk payments"), ("/no/{such}", "No {such}"), ("", "")],
)
def test_a_subject_is_shown_in_words(path, words):
    assert say("en", labels.subject(path)) == words
