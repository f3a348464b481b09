"""A value is brought to its one form before the node compares it."""

from __future__ import annotations

from pathlib import Path

import pytest
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc
from kibubu.payments.v1 import payments_pb2

from node.service.approvals.maker_checker import approvers_missing
from node.service.fraud.rules import rules_of
from node.service.payments.stages.intake import order_to_quote
from tests.service.books import open_books


@pytest.mark.timeout(300)  # the first test of a machine waits for the compiler
async def test_national_forms_in_lists_look_ups_and_payments(tmp_path: Path) -> None:
    async with open_books(tmp_path) as books:
        ugandan, kenyan = books.node.abroad()["nakato"], books.node.account("msisdn", "254772000001")
        for spelt in ("0772000001", "772000001"):
            rules = rules_of(f'lists = [{{msisdn = "{spelt}", verdict = "refuse", until = 2099-01-01}}]'.encode())
            assert list(books.view.parties.listed(rules.lists)) == [kenyan]
        handles = [ledger_pb2.Handle(key="msisdn", value="0772 000 001", ledger=ledger) for ledger in (404, 800)]
        async with books.stub(ledger_pb2_grpc.LedgerServiceStub, "amina") as stub:
            found = await stub.LookupAccounts(ledger_pb2.LookupAccountsRequest(handles=handles))
        assert [one.account_number for one in found.accounts] == [kenyan, ugandan]
        abroad = payments_pb2.Payment(
            kind=payments_pb2.PAYMENT_KIND_REMITTANCE, payer_msisdn="0772000001", payee="0772000001",
            amount_minor=10_000, currency="KES", payee_currency="UGX",
        )  # fmt: skip
        order = order_to_quote(books.view, abroad)
        assert (order.payer_account, order.payee_name) == (kenyan, "Nakato")


def test_two_spellings_of_an_analyst_are_one_opinion() -> None:
    assert approvers_missing(3, ("amina", "Amina", "%61mina", "baraka")) == 1
