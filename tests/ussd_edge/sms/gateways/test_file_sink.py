"""Texts in a file, also one that a crash cut short."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.ussd_edge.sms.gateways.sample import SMS, TEXT
from ussd_edge.sms.gateways.file_sink import FileSink, newest_for
from ussd_edge.sms.interface import Sms
from ussd_edge.sms.limits import SHOWN_MAX


async def test_a_file_has_each_text_once_whatever_is_sent_again(tmp_path: Path) -> None:
    path = tmp_path / "texts.jsonl"
    sink = FileSink(path)
    for number in (1, 2, 1):
        await sink.send(Sms(f"{number}.0.payer", "254712000001", TEXT, number))
    await sink.close()
    with path.open("ab") as file:
        file.write(b'{"id": "3.0.payer", "msis')  # what a crash left of a third
    again = FileSink(path)
    for number in (1, 2, 3):
        await again.send(Sms(f"{number}.0.payer", "254712000001", "é" * number, number))
    await again.close()
    lines = [json.loads(line) for line in path.read_text(encoding="utf-8").splitlines()]
    assert [line["id"] for line in lines] == ["1.0.payer", "2.0.payer", "3.0.payer"]
    assert path.stat().st_mode & 0o077 == 0
    assert [line["id"] for line in newest_for(path, "254712000001")] == ["3.0.payer", "2.0.payer", "1.0.payer"]
    assert newest_for(path, "254712000009") == []
    assert newest_for(tmp_path / "nowhere", "254712000001") == []


async def test_a_full_file_is_set_aside_and_still_known(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ussd_edge.sms.gateways.file_sink.FILE_BYTES_MAX", 200)
    path = tmp_path / "texts.jsonl"
    sink = FileSink(path)
    for number in (1, 2, 3):
        await sink.send(Sms(str(number), "254712000001", TEXT, 1))
    await sink.close()
    again = FileSink(path)
    await again.send(Sms("2", "254712000001", TEXT, 1))
    await again.close()
    both = path.read_text(encoding="utf-8") + path.with_name("texts.jsonl.1").read_text(encoding="utf-8")
    assert sorted(json.loads(line)["id"] for line in both.splitlines()) == ["1", "2", "3"]


def test_the_newest_are_found_at_the_end_of_a_long_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ussd_edge.sms.gateways.file_sink.FILE_TAIL_BYTES", 1_000)
    path = tmp_path / "texts.jsonl"
    lines = [json.dumps({"id": str(number), "msisdn": "254712000001", "text": TEXT}) for number in range(50)]
    path.write_text("\n".join(lines) + "\n", encoding="utf-8")
    found = [line["id"] for line in newest_for(path, "254712000001")]
    assert found[0] == "49"
    assert 3 < len(found) < 10


@pytest.mark.parametrize("more", [0, 1])
def test_a_phone_is_shown_only_its_newest(tmp_path: Path, more: int) -> None:
    path, numbers = tmp_path / "sms.jsonl", range(SHOWN_MAX + more)
    path.write_text("".join(json.dumps({"id": str(number), "msisdn": SMS.msisdn}) + "\n" for number in numbers))
    assert [int(line["id"]) for line in newest_for(path, SMS.msisdn)] == list(reversed(numbers[more:]))


@pytest.mark.parametrize("above", [0, 1])
async def test_ids_that_are_remembered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, above: int) -> None:
    monkeypatch.setattr("ussd_edge.sms.gateways.file_sink.FILE_IDS_REMEMBERED_MAX", 2)
    sink = FileSink(tmp_path / "texts.jsonl")
    for number in (*range(2 + above), 1, 0):
        await sink.send(Sms(str(number), "254712000001", TEXT, 1))
    await sink.close()
    written = [line["id"] for line in reversed(newest_for(tmp_path / "texts.jsonl", "254712000001"))]
    assert written == (["0", "1", "2", "0"] if above else ["0", "1"])


async def test_of_two_shards_only_one_sets_a_full_file_aside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ussd_edge.sms.gateways.file_sink.FILE_BYTES_MAX", 3 * len(TEXT))
    sinks = [FileSink(tmp_path / "texts.jsonl") for _ in range(2)]
    for number in range(4):
        await sinks[number % 2].send(Sms(str(number), "254712000001", TEXT + TEXT[:20], 1))
    for sink in sinks:
        await sink.close()
    files = [[json.loads(line)["id"] for line in file.read_text().splitlines()] for file in sorted(tmp_path.iterdir())]
    assert files == [["2", "3"], ["0", "1"]]
