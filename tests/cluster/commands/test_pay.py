"""`kibubu pay --id` tells how a payment has ended, whatever has changed since."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from kibubu.payments.v1 import payments_pb2

from cluster.cli import main
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.servicers.payments import PaymentsServicer
from tests.cluster.scripted import ScriptedCaller, answer_commands
from tests.cluster.test_command_tree import error_of
from tests.cluster.test_without_cents import ID
from tests.service.leader import Leader
from tests.service.one_node import PIN, PIN_KEY, OneNode
from tests.service.products.customers.counter import Context


class _InProcess(ScriptedCaller):
    def __init__(self, payments: PaymentsServicer, runner: asyncio.Runner) -> None:
        self._payments, self._runner = payments, runner

    def leader(self, method: object, request: Any) -> Any:
        call = getattr(self._payments, type(request).__name__.removesuffix("Request"))
        return self._runner.run(call(request, Context()))


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[OneNode]:
    made = OneNode(tmp_path)
    made.people()

    async def lead() -> PaymentsServicer:
        leader = Leader(made)
        guard, barrier = Guard(made, leader.metrics, lambda: ""), ReadBarrier(made, lambda: "")
        return PaymentsServicer(leader.view, leader.pipeline, barrier, guard, leader.admission, PIN_KEY)

    with asyncio.Runner() as runner:
        answer_commands(monkeypatch, _InProcess(runner.run(lead()), runner))
        yield made
    made.store.close()


def pay(line: str) -> dict[str, Any]:
    words = ["-ojson", "pay", *line.split(), "--pin", PIN, "--yes"]
    return json.loads(CliRunner().invoke(main, words, catch_exceptions=False).stdout)


@pytest.mark.usefixtures("node")
def test_what_was_done_is_not_refused_because_it_cannot_be_done_once_more() -> None:
    back = f"reverse 0712000001 --original {pay('send 0712000001 0712000002 500')['receipt']}"
    first, again = pay(f"{back} --id {ID}"), pay(f"{back} --id {ID}")
    assert again.get("error") is None
    assert (again["receipt"], again["duplicate"]) == (first["receipt"], True)
    assert pay(f"{back} --id {'02' * 16}")["error"]["kind"] == "refused"


def test_a_remittance_is_the_same_one_although_its_quote_is_new(node: OneNode) -> None:
    node.abroad()
    line = f"remit 0712000001 +256772000001 1000 --to UGX --id {ID}"
    first = pay(line)
    node.put_rate("KES/UGX", "28.00")
    again = pay(line)
    assert again.get("error") is None
    assert (again["receipt"], again["payee_amount_minor"], again["duplicate"]) == (first["receipt"], 28_450, True)
    for other in (line.replace(" 1000 ", " 900 "), line.replace("256772000001", "256772000002")):
        assert pay(other)["error"]["status"] == "payment_id_used_for_another_payment"


def test_who_leaves_a_question_open_learns_the_id_to_answer_with(monkeypatch: pytest.MonkeyPatch) -> None:
    question = payments_pb2.MakePaymentResponse(outcome={"question": payments_pb2.QUESTION_STRANGER})
    answer_commands(monkeypatch, ScriptedCaller(QuotePayment=payments_pb2.QuotePaymentResponse(), MakePayment=question))
    error = error_of("-ojson", "pay", "send", "0712000001", "0712000002", 5, "--pin", PIN, "--yes")
    assert (error["exit_code"], f"--id {error['id']}" in error["message"]) == (1, True)


@pytest.mark.usefixtures("node")
def test_a_changed_retry_warns_that_the_first_attempt_may_have_paid() -> None:
    pay(f"send 0712000001 0712000002 500 --id {ID}")
    error = pay(f"send 0712000001 0712000002 50 --id {ID}")["error"]
    assert (error["status"], error["exit_code"], error["id"]) == ("payment_id_used_for_another_payment", 1, ID)
    assert "may have moved money" in error["message"]
    assert "moved no money" not in error["message"]
    assert "--id" not in error["message"]


@pytest.mark.parametrize(("status", "keeps_id"), [("insufficient_funds", False), ("payment_challenged", True)])
def test_the_same_id_is_advised_only_where_it_can_change_the_result(
    monkeypatch: pytest.MonkeyPatch, status: str, keeps_id: bool
) -> None:
    refusal = payments_pb2.MakePaymentResponse(outcome={"status_name": status, "gsma_code": "genericError"})
    answer_commands(monkeypatch, ScriptedCaller(QuotePayment=payments_pb2.QuotePaymentResponse(), MakePayment=refusal))
    error = error_of("-ojson", "pay", "send", "0712000001", "0712000002", 5, "--pin", PIN, "--yes")
    assert (error["status"], error["exit_code"], f"--id {error['id']}" in error["message"]) == (status, 1, keeps_id)
