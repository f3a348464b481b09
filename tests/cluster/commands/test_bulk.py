"""Once a batch is stored or approved, no ending says that nothing was done."""

from __future__ import annotations

from pathlib import Path

import pytest
from kibubu.bulk.v1 import bulk_pb2

from kibubu_client.errors import NotAppliedError
from tests.cluster.scripted import ScriptedCaller, answer_commands
from tests.cluster.test_command_tree import error_of

BATCH = bulk_pb2.Batch(batch_id="may", rows=2, currency="KES", state=bulk_pb2.BATCH_STATE_APPROVED)
FOUND = bulk_pb2.GetBatchResponse(status=bulk_pb2.BULK_STATUS_OK, batch=BATCH)
STORED = bulk_pb2.SubmitBatchResponse(status=bulk_pb2.BULK_STATUS_OK, batch=BATCH)
DECIDED = bulk_pb2.DecideBatchResponse(status=bulk_pb2.BULK_STATUS_OK, batch=BATCH)


@pytest.mark.parametrize(("answer", "code"), [(NotAppliedError(), 3), (STORED, 4)])
def test_the_leader_is_lost_in_a_submission(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, answer: object, code: int
) -> None:
    (tmp_path / "may.csv").write_text("phone,amount,reference\n0712000001,500,May\n")
    answer_commands(monkeypatch, caller := ScriptedCaller(SubmitBatch=answer, GetBatch=NotAppliedError()))
    error = error_of("-ojson", "bulk", "submit", tmp_path / "may.csv", "--from", "till:1")
    assert (error["exit_code"], error["id"]) == (code, caller.asked["SubmitBatch"].batch_id)


@pytest.mark.parametrize("later", [NotAppliedError(), FOUND])
def test_a_run_breaks_off_after_the_approval(monkeypatch: pytest.MonkeyPatch, later: object) -> None:
    caller = ScriptedCaller(
        GetBatch=iter([FOUND, later]), ListBatches=bulk_pb2.ListBatchesResponse(), DecideBatch=DECIDED,
        PayRows=KeyboardInterrupt(),
    )  # fmt: skip
    answer_commands(monkeypatch, caller)
    error = error_of("-ojson", "bulk", "approve", "may")
    assert (error["exit_code"], "bulk resume may" in error["message"]) == (4, True)
