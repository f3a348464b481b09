"""What became of each text is kept for a while, and its failure stops no text."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from ussd_edge.sms.limits import TEXT_LOG_KEPT_S, TEXT_LOG_PLACES_MAX
from ussd_edge.sms.metrics import SmsOutcomeLog


@pytest.fixture
def times_ns() -> list[int]:
    """The last one is now."""
    return [1]


@pytest.fixture
def log(tmp_path: Path, times_ns: list[int]) -> Iterator[SmsOutcomeLog]:
    with closing(SmsOutcomeLog(lambda: times_ns[-1])) as made:
        made.open(tmp_path / "texts")
        yield made


def test_the_last_outcome_of_each_text_of_the_events_also_after_a_restart(
    log: SmsOutcomeLog, times_ns: list[int], tmp_path: Path
) -> None:
    log.note([("7.2.payer", "failed"), ("7.2.payee", "sent"), ("7.3.payer", "sent"), ("9.0.owner", "refused")])
    times_ns.append(2)
    log.note([("7.2.payer", "sent")])
    log.close()
    log.open(tmp_path / "texts")
    assert json.loads(log.page("event=7.2&event=8.0&event=9.0")) == [
        ["7.2.payee", "sent", 1], ["7.2.payer", "sent", 2], ["9.0.owner", "refused", 1],
    ]  # fmt: skip


@pytest.mark.parametrize("above", [0, 1])
def test_it_is_kept_so_long(log: SmsOutcomeLog, times_ns: list[int], above: int) -> None:
    log.note([("7.2.payer", "sent")])
    times_ns.append(1 + TEXT_LOG_KEPT_S * 10**9 + above)
    log.note([("8.0.payer", "sent")])
    assert len(json.loads(log.page("event=7.2&event=8.0"))) == 2 - above


def test_so_many_events_in_one_query_and_only_events(log: SmsOutcomeLog) -> None:
    most = "&".join(["event=7.2"] * TEXT_LOG_PLACES_MAX)
    assert log.page(most) == log.page("") == log.page(f"event={'9' * 30}.{'9' * 30}") == b"[]"
    for query in (f"{most}&event=7.2", "event=7", "event=7.2.payer", "event=a.b", "event=7.2 OR 1"):
        with pytest.raises(ValueError, match=r"Max number|unpack|invalid literal"):
            log.page(query)


@pytest.mark.parametrize("while_open", [False, True])
def test_a_damaged_file_is_told_once_and_raises_nothing_at_the_outbox(
    log: SmsOutcomeLog, tmp_path: Path, caplog: pytest.LogCaptureFixture, while_open: bool
) -> None:
    if while_open:
        with closing(sqlite3.connect(tmp_path / "texts")) as other:
            other.execute("DROP TABLE texts")
    else:
        log.close()
        (tmp_path / "texts").write_bytes(b"no database" * 100)
        log.open(tmp_path / "texts")
    for _ in range(2):
        log.note([("7.2.payer", "sent")])
    assert [one.levelname for one in caplog.records] == ["ERROR"]
    with pytest.raises(ValueError, match="keeps no SMS log"):
        log.page("event=7.2")
