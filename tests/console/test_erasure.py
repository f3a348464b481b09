"""An erasure leaves nothing about the person in the console's records, its search index or their files."""

import random
import sqlite3
from contextlib import closing

import pytest
from kibubu.feed.v1 import feed_pb2
from kibubu.ledger.v1 import ledger_pb2

from console.access.audit_log import AuditLog, verify
from console.database.audit_chain import ANYBODY
from console.database.tables.access import trail_details
from console.database.tables.care import account_notes
from console.erasure import Erasures
from console.index import queries, writer
from console.index.name_search import NameKey
from console.index.search_index import SearchIndex
from console.pending_uploads import PendingUpload, PendingUploads
from console.records import Records
from tests.console.database.released import released_file

ACCOUNTS, ERASED = 301, range(7, 301, 40)


def name_of(account):
    return "".join(random.Random(account).choices("bcdfghjklmnpqrstvwxz", k=12))


def now_ns():
    return 1


def fill_index(index):
    for first in range(1, ACCOUNTS, 50):
        with index.writing() as db:
            numbers = range(first, first + 50)
            writer.take_accounts(
                db, [ledger_pb2.Account(account_number=one, ledger=404, kind=1, name=name_of(one)) for one in numbers]
            )


def fill_records(records):
    log = AuditLog(records, now_ns)
    with records.transaction() as db:
        for account in random.Random(1).sample(range(1, ACCOUNTS), ACCOUNTS - 1):
            name = name_of(account)
            note = {"request_id": name.encode()[::-1], "account": account, "account_name": name, "text": name}
            db.execute(account_notes.insert(), note | {"status": "note", "author": "amina", "time_ns": 1})
            log.add("amina", "care", "looked", f"/accounts/{account}", name)
        log.add("amina", "care", "searched", "/search", name_of(47), about=[ANYBODY])
        log.add("amina", "care", "looked", "/stories/1", f"{name_of(7)} → {name_of(8)}", about=[7, 8])
        log.add("neema", "compliance", "looked", "/accounts/7", name_of(7))
        log.add("neema", "compliance", "looked", "/accounts/8", name_of(8))
    PendingUploads(records, now_ns).keep("amina", "1", PendingUpload("pay.csv", name_of(7).encode(), {}))


def follow_erasures(index):
    events = [feed_pb2.Event(position=one, erasure={"account_number": one}) for one in ERASED]
    with index.writing() as db:
        writer.prepare(db, [feed_pb2.FollowResponse(events=events, next_position=ACCOUNTS)], []).write(db, 1)


def forms_of(account):
    """Return the ends of the name and of its token. FTS5 leaves out what a token shares with the previous one."""
    return name_of(account)[3:], NameKey(b"key").token(name_of(account))[10:]


def named_in_files(folder):
    content = b"".join(file.read_bytes() for file in folder.iterdir() if file.is_file())
    return {account for account in range(1, ACCOUNTS) if any(form.encode() in content for form in forms_of(account))}


def test_names_notes_and_details_are_removed_and_both_logs_still_verify(records, index):
    fill_index(index)
    fill_records(records)
    follow_erasures(index)
    for _ in range(2):
        assert Erasures(records, index, now_ns).apply()
    with index.reading() as db:
        assert [len(queries.accounts_named(db, [name_of(one)])) for one in (7, 8)] == [0, 1]
    with records.reading() as db:
        assert {row.account for row in db.execute(account_notes.select())} == {*range(1, ACCOUNTS)} - {*ERASED}
    log = AuditLog(records, now_ns)
    details = [log.newest(subject=one)[0]["detail"] for one in ("/accounts/7", "/search", "/stories/1", "/accounts/8")]
    assert details == ["", "", "", name_of(8)]
    assert [one["detail"] for one in log.of_compliance.newest()] == ["1", name_of(8), ""]
    assert len(log.newest(action="erased")) == len(ERASED)
    assert verify(records, []).problems == []


@pytest.mark.parametrize(
    ("number", "change", "problem"),
    [
        (1, trail_details.delete(), "The detail of entry 1 is missing"),
        (1, trail_details.update().values(text="x"), "The detail of entry 1 does not match"),
        (-1, trail_details.delete(), "The compliance log has been changed"),
    ],
)
def test_a_detail_that_is_changed_without_an_erasure_is_found(records, number, change, problem):
    for role in ("care", "compliance"):
        AuditLog(records, now_ns).add("amina", role, "noted", "/accounts/7", "Called twice")
    with records.transaction() as db:
        db.execute(change.where(trail_details.c.number == number))
    (found,) = verify(records, []).problems
    assert found.startswith(problem)


def test_no_file_has_remains_even_after_a_reader_was_in_the_way_or_the_records_were_restored(tmp_path):
    kept = {*range(1, ACCOUNTS)} - {*ERASED}
    with closing(SearchIndex(tmp_path, b"key")) as index:
        fill_index(index)
        for _ in range(2):  # The second time stands for a restored backup of the records.
            with closing(Records(tmp_path)) as records, closing(Records(tmp_path)) as other:
                fill_records(records)
                assert named_in_files(tmp_path) > kept
                with index.reading() as db:
                    is_followed = db.exec_driver_sql("SELECT count(*) FROM erasures").scalar()
                if not is_followed:
                    follow_erasures(index)
                    with other.reading() as db:
                        db.execute(account_notes.select()).all()
                        assert not Erasures(records, index, now_ns).apply()
                assert Erasures(records, index, now_ns).apply()
                assert named_in_files(tmp_path) == kept
            (tmp_path / "console.sqlite").unlink()


def test_an_erasure_covers_the_proposals_that_an_earlier_release_logged(tmp_path):
    released_file(tmp_path)
    details = ["from Zawadi (#8) to Imani (#9)", "Baraka (#10): flags", "Chebet"]
    with closing(sqlite3.connect(tmp_path / "console.sqlite")) as db, db:
        for subject, detail in zip(("/proposals/a", "/proposals/b", "/accounts/10/statement"), details, strict=True):
            db.execute("INSERT INTO trail VALUES (NULL, 1, 'neema', 'finance', 'approved', ?, ?)", (subject, detail))
    with closing(Records(tmp_path)) as records:
        (log := AuditLog(records, now_ns)).erase_details(9)
        assert [one["detail"] for one in reversed(log.newest(person="neema"))] == ["", *details[1:]]
