"""The outbox's file, as 0.1.0 left it."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from ussd_edge.sms.interface import Sms
from ussd_edge.sms.sending import QueuedSms
from ussd_edge.sms.store import OutboxStore

RELEASED = """
CREATE TABLE cursor (only_row INTEGER PRIMARY KEY CHECK (only_row = 1), position INTEGER, offset INTEGER);
CREATE TABLE waiting (
    id TEXT PRIMARY KEY, msisdn TEXT NOT NULL, text TEXT NOT NULL, made_ns INTEGER NOT NULL,
    attempts INTEGER NOT NULL DEFAULT 0, due_ms INTEGER NOT NULL DEFAULT 0
) WITHOUT ROWID;
INSERT INTO cursor VALUES (1, 8, 0);
INSERT INTO waiting VALUES ('7.0.payer', '254712000001', 'hello', 5, 2, 99);
"""


def test_a_file_of_the_first_release_goes_on_and_can_go_back(tmp_path: Path) -> None:
    path = tmp_path / "outbox.sqlite"
    with closing(sqlite3.connect(path)) as released:
        released.executescript(RELEASED)
    with closing(OutboxStore(path)) as store:
        assert store.cursor == (8, 0)
        assert store.all_waiting() == [(QueuedSms(Sms("7.0.payer", "254712000001", "hello", 5), 2), 99)]
        store.settle([], [], parts_taken=[("7.0.payer", 1)])
    with closing(sqlite3.connect(path)) as released:
        assert released.execute("PRAGMA user_version").fetchone() == (3,)
        released.executescript("INSERT INTO waiting (id, msisdn, text, made_ns) VALUES ('8.0.payer', '1', 'x', 6)")
    with closing(OutboxStore(path)) as store:
        assert [one.sms.parts_taken for one, _ in store.all_waiting()] == [1, 0]


@pytest.mark.parametrize(("count", "kept"), [(3, [0, 1, 2]), (4, [1, 2, 3])])
def test_of_texts_that_were_too_old_the_newest_are_kept(tmp_path: Path, monkeypatch, count: int, kept: list) -> None:
    monkeypatch.setattr("ussd_edge.sms.store.TOO_OLD_KEPT_MAX", 3)
    texts = [Sms(f"{number}.0.payer", "254712000001", "hello", number) for number in range(count)]
    with closing(OutboxStore(tmp_path / "outbox.sqlite")) as store:
        store.append(count, 0, texts)
        store.settle([], [], too_old=[sms.id for sms in texts])
        store.forget_too_old(0)
        assert [one.sms.made_ns for one in store.requeue_expired(0, 10)] == kept
