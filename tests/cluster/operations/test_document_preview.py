"""`kibubu tariff load` and `document put`, for a person at a terminal and for a script: what they show, ask, refuse."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest
from click.testing import CliRunner
from kibubu.config.v1 import config_pb2, config_pb2_grpc

from cluster.cli import main
from cluster.operations import documents
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.cluster import command
from tests.cluster.one_node import served

SAMPLE = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_text(encoding="utf-8")
NEXT = SAMPLE.replace("2023-07-29", "2027-01-01").replace("[101, 500, 7]", "[101, 500, 8]")
Run = Callable[..., tuple[int, str]]


@pytest.fixture
def run(tmp_path: Path) -> Iterator[Run]:
    with served(tmp_path) as (layout, node):
        node.put_rules()

        def ran(text: str, *arguments: str, answer: str = "") -> tuple[int, str]:
            (tmp_path / "file.toml").write_text(text, encoding="utf-8")
            asked = [one.replace("FILE", str(tmp_path / "file.toml")) for one in arguments]
            result = CliRunner().invoke(main, asked, env=command.environment(layout), input=answer)
            return result.exit_code, result.output

        yield ran


def test_a_person_is_shown_what_changes_and_asked(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(documents, "is_interactive", lambda: True)
    shown = "KES/2027-01-01 changes from 2027-01-01 on:\n  send_money 101-500: 7.00 -> 8.00\n"
    code, said = run(NEXT, "tariff", "load", "FILE", answer="n\n")
    assert (code, said.startswith(shown), "in force" in said) == (1, True, False)
    code, said = run(NEXT, "tariff", "load", "FILE", answer="y\n")
    assert (code, "tariff KES/2027-01-01 version 1 is in force from 2027-01-01, position " in said) == (0, True)
    code, said = run(SAMPLE.replace("2023-07-29", "2026-02-01"), "tariff", "load", "FILE", answer="y\n")
    assert "KES/2026-02-01 changes at once:\n  nothing\n" in said
    code, said = run(SAMPLE, "tariff", "load", "FILE", "--yes")
    assert "version 1 is kept, but KES/2026-02-01 is in force in its place" in said


def test_a_script_goes_on_as_ever_but_for_what_looks_like_a_slip(run: Run) -> None:
    put = ("document", "put", "rates", "FILE", "--key", "KES/UGX")
    code, said = run('rate = "28.45"', *put)
    assert (code, said.startswith("rates KES/UGX version 1 is in force, position "), said.count("\n")) == (0, True, 1)
    code, said = run('rate = "2845"', *put)
    assert (code, "looks like a mistake: rate: differs by more than 10 % from the previous rate, 28.45" in said) == (
        1,
        True,
    )
    code, said = run('rate = "2845"', *put, "--yes")
    assert code == 1
    assert "! rate: differs by more than 10 % from the previous rate, 28.45\n" in said
    code, said = run('rate = "2845"', *put, "--accept-unusual")
    assert (code, "version 2 is in force" in said) == (0, True)


def test_a_leader_of_an_older_release_is_asked_nothing_new(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.operations.documents.config_pb2_grpc.ConfigServiceStub", _Older)
    code, said = run('rate = "28.45"', "document", "put", "rates", "FILE", "--key", "KES/UGX", "--yes")
    assert (code, "cannot preview the changes" in said, "version 1 is in force" in said) == (0, True, True)


class _Older(config_pb2_grpc.ConfigServiceStub):
    def __init__(self, channel: grpc.Channel) -> None:
        super().__init__(channel)
        self.PreviewDocument: Any = channel.unary_unary(
            "/kibubu.config.v1.ConfigService/NobodyKnowsIt",
            request_serializer=config_pb2.PreviewDocumentRequest.SerializeToString,
            response_deserializer=config_pb2.PreviewDocumentResponse.FromString,
        )
