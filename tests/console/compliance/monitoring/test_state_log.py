"""The log that makes monitoring's state durable."""

import random

import sqlalchemy as sa

from console.compliance.monitoring import check
from console.compliance.monitoring.check import StateLog
from console.database.tables.compliance import monitoring_state


def test_it_reads_back_what_was_committed_and_stays_within_a_multiple_of_its_values(records, monkeypatch):
    monkeypatch.setattr(check, "SLACK_BYTES", 0)
    monkeypatch.setattr(check, "VALUES_IN_ROW_MAX", 7)
    draw, log = random.Random(1), StateLog(records)
    expected = {key: bytes(30) for key in range(100)}
    with records.transaction() as db:
        log.update(expected)(db)
    for _ in range(200):
        values = {draw.randrange(40): bytes([draw.randrange(3)]) * 30 for _ in range(draw.randrange(12))}
        write = log.update(values)
        if is_committed := draw.random() < 0.9:
            with records.transaction() as db:
                write(db)
            expected |= values
        if not is_committed or draw.random() < 0.1:
            log = StateLog(records)
        assert log.values == expected
    with records.reading() as db:
        assert db.scalar(sa.select(sa.func.sum(sa.func.length(monitoring_state.c.content)))) < 3 * 100 * 38
