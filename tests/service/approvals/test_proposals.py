"""What two persons must agree on: one proposes, another sees what it changes and approves; then it happens, once."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest
from kibubu.config.v1 import config_pb2, config_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountFlag, Column
from node.ledger.entry import encode_entry
from node.ledger.statuses import CommandStatus, Status
from node.service.approvals.maker_checker_rules import parse_setting
from node.service.approvals.proposals import EXPIRY_DAYS
from node.service.rpc.admission import Admission
from node.service.rpc.auth import RoleChecks
from node.service.rpc.raft_waits import ReadBarrier
from node.service.settings.documents import KINDS
from node.service.settings.tariffs import TariffsInForce
from node.service.transfers.pipeline import ScoringPolicy, TransferPipeline
from node.servicers.config import ConfigServicer
from node.servicers.ledger import LedgerServicer
from node.storage.tariff_files import load_tariffs
from node.warm_up import warm_up
from tests.service.one_node import PIN_KEY, START_NS, raw
from tests.service.served import ServedNode, running

WAITS, REFUSED = int(CommandStatus.WAITS_FOR_ANOTHER_PERSON), int(CommandStatus.REFUSED_BY_ANOTHER_PERSON)
STATES = config_pb2.ProposalState
BOUNDED = int(AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
SAMPLE = Path(__file__).parents[3] / "cluster" / "samples" / "two_persons.toml"
ALL = b'documents = ["rates"]\naccounts = ["overdraft", "pin", "number"]\ntransfers = ["issue"]\n'
pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler


class Operators(ServedNode):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder, lambda channel: channel)
        self.now_ns = START_NS
        self.people = self.node.people()
        time_ns = lambda: self.now_ns  # noqa: E731
        admission = Admission(self.node, self.metrics, leader_address=lambda: "", time_ns=time_ns)
        barrier = ReadBarrier(self.node, lambda: "")
        pipeline = TransferPipeline(self.node.store, admission, None, self.metrics, ScoringPolicy())
        books = LedgerServicer(self.node.store, admission, barrier, self.guard, PIN_KEY, pipeline, time_ns)
        tariffs = TariffsInForce(self.node.store, load_tariffs())
        config = ConfigServicer(self.node.store, admission, barrier, self.guard, tariffs, time_ns)
        ledger_pb2_grpc.add_LedgerServiceServicer_to_server(books, RoleChecks(self.server))
        self.serve(config_pb2_grpc.add_ConfigServiceServicer_to_server, config)

    def config(self, name: str) -> Any:
        return config_pb2_grpc.ConfigServiceStub(self.stub("operator", name))

    def ledger(self, name: str) -> Any:
        return ledger_pb2_grpc.LedgerServiceStub(self.stub("operator", name))

    async def put(self, name: str, number: int, kind: str, body: bytes, key: str = "", author: str = "") -> Any:
        request = config_pb2.PutDocumentRequest(
            request_id=raw(number << 64), kind=kind, key=key, body=body, author=author
        )
        return await self.config(name).PutDocument(request)

    async def update(self, name: str, number: int, who: str, **change: Any) -> Any:
        update = ledger_pb2.AccountUpdate(request_id=raw(number << 64), account_number=self.people[who], **change)
        answer = await self.ledger(name).UpdateAccounts(ledger_pb2.UpdateAccountsRequest(updates=[update]))
        return answer.results[0]

    async def shown(self, proposal_id: str) -> config_pb2.Proposal:
        request = config_pb2.GetProposalRequest(proposal_id=proposal_id)
        found: config_pb2.Proposal = (await self.config("reader").GetProposal(request)).proposal
        return found

    async def decide(self, name: str, proposal_id: str, *, approve: bool = True, digest: str = "") -> Any:
        digest = digest or (await self.shown(proposal_id)).digest
        request = config_pb2.DecideProposalRequest(proposal_id=proposal_id, digest=digest, approve=approve)
        return (await self.config(name).DecideProposal(request)).proposal

    def row(self, who: str) -> Any:
        return self.node.store.columns[self.people[who]]

    def rate(self) -> bytes:
        found = self.node.store.document("rates", "KES/UGX")
        return found.body if found is not None else b""


@pytest.fixture(scope="module", autouse=True)
def _compiled() -> None:
    warm_up()


@pytest.fixture
async def office(tmp_path: Path) -> AsyncIterator[Operators]:
    async with running(Operators(tmp_path)) as made:
        yield made


async def test_the_author_is_the_name_in_the_certificate(office: Operators) -> None:
    """Clients of the first release send whatever their user typed."""
    told = await office.put("amina", 1, "rates", b'rate = "28"', "KES/UGX", author="baraka")
    assert (told.status_name, told.author) == ("ok", "amina")
    found = office.node.store.document("rates", "KES/UGX")
    assert found is not None
    assert found.author == "amina"


async def test_what_an_earlier_version_took_may_be_sent_again(office: Operators) -> None:
    """It wrote down the author that the request named."""
    put = raft_pb2.PutDocument(kind="rates", key="KES/UGX", body=b'rate = "28"', author="kibubu up")
    command = raft_pb2.Command(request_id=raw(1 << 64), put_document=put)
    office.node.write(encode_entry(START_NS, commands=raft_pb2.Commands(commands=[command]).SerializeToString()))
    told = await office.put("amina", 1, "rates", b'rate = "28"', "KES/UGX", author="kibubu up")
    assert told.status_name == "exists"
    told = await office.put("amina", 1, "rates", b'rate = "29"', "KES/UGX", author="kibubu up")
    assert told.status_name == "request_id_used_for_another_request"


async def test_one_person_does_not_raise_the_amount_for_two(office: Operators) -> None:
    """Whatever the operator has set; lowering it is stricter."""
    for number, (minor, status) in enumerate(
        [(5_000_000, "ok"), (5_000_001, "waits_for_another_person"), (100, "ok"), (101, "waits_for_another_person")], 1
    ):
        told = await office.put("amina", number, "fraud_thresholds", b"two_person_above_minor = %d" % minor)
        assert told.status_name == status, minor
    without = await office.put("amina", 9, "fraud_thresholds", b"loss_share = 0.5")  # back to the default
    assert without.status == WAITS
    assert office.node.store.document("fraud_thresholds", "all").body == b"two_person_above_minor = 100"
    await office.decide("baraka", without.proposal_id)
    assert office.node.store.document("fraud_thresholds", "all").body == b"loss_share = 0.5"


async def test_a_document_waits_shows_what_it_changes_and_is_in_force_once_approved(office: Operators) -> None:
    await office.put("amina", 1, "rates", b'rate = "28"', "KES/UGX")
    assert (await office.put("amina", 2, "two_persons", ALL)).status_name == "ok"
    asked = (3, "rates", b'rate = "99"', "KES/UGX")
    told = await office.put("amina", *asked)
    assert (told.status, told.version, office.rate()) == (WAITS, 0, b'rate = "28"')
    assert (await office.put("amina", *asked)).proposal_id == told.proposal_id
    shown = await office.shown(told.proposal_id)
    assert (shown.what, shown.now, shown.asked) == ("document rates KES/UGX", 'rate = "28"', 'rate = "99"')
    assert (shown.maker, shown.state) == ("amina", STATES.PROPOSAL_STATE_WAITS)
    for name, digest, reason in (("amina", "", "another person"), ("baraka", "f" * 64, "does not match the proposal")):
        with pytest.raises(grpc.aio.AioRpcError, match=reason):
            await office.decide(name, told.proposal_id, digest=digest)
    assert office.rate() == b'rate = "28"'
    decided = await office.decide("baraka", told.proposal_id, digest=shown.digest)
    assert (decided.state, decided.checker, decided.outcome) == (STATES.PROPOSAL_STATE_APPROVED, "baraka", "ok")
    found = office.node.store.document("rates", "KES/UGX")
    assert found is not None
    assert (found.version, found.body, found.author) == (2, b'rate = "99"', "amina and baraka")
    assert (await office.decide("baraka", told.proposal_id, digest=shown.digest)) == decided
    assert (await office.decide("chichi", told.proposal_id, approve=False)).checker == "baraka"
    again = await office.put("amina", *asked)
    assert (again.status_name, again.version) == ("ok", 2)
    assert office.node.store.document("rates", "KES/UGX") == found


async def test_what_changed_meanwhile_is_not_overwritten(office: Operators) -> None:
    await office.put("amina", 1, "two_persons", b'documents = ["rates"]')
    first = await office.put("amina", 2, "rates", b'rate = "28"', "KES/UGX")
    second = await office.put("baraka", 3, "rates", b'rate = "29"', "KES/UGX")
    assert (await office.decide("baraka", first.proposal_id)).outcome == "ok"
    assert (await office.decide("amina", second.proposal_id)).outcome == "document_version_differs"
    assert office.rate() == b'rate = "28"'


async def test_a_version_that_is_not_in_force_is_not_proposed(office: Operators) -> None:
    """Nor taken by the ledger, where one that nobody else must see comes just before it."""
    lower, higher = b"two_person_above_minor = 1", b"two_person_above_minor = 99999999"
    office.node.immediate = False
    first = asyncio.ensure_future(office.put("amina", 1, "fraud_thresholds", lower))
    while not office.node.waiting:
        await asyncio.sleep(0.001)
    request = config_pb2.PutDocumentRequest(
        request_id=raw(2 << 64), kind="fraud_thresholds", body=higher, replaces_version=1
    )
    told = await office.config("amina").PutDocument(request, timeout=10)
    assert (told.status_name, told.version, told.proposal_id) == ("document_version_differs", 0, "")
    office.node.apply_next()
    assert (await first).status_name == "ok"


async def test_only_two_persons_loosen_what_needs_two(office: Operators) -> None:
    assert (await office.put("amina", 1, "two_persons", ALL)).status_name == "ok"
    assert (await office.put("amina", 2, "two_persons", ALL + b"\n# the same")).status_name == "ok"
    for number, body in enumerate((b"", ALL.replace(b'"pin", ', b""), ALL.replace(b'"rates"', b'"tariff"')), 3):
        assert (await office.put("amina", number, "two_persons", body)).status == WAITS, body
    with pytest.raises(grpc.aio.AioRpcError, match="documents: may contain only allowances, biller"):
        await office.put("amina", 9, "two_persons", b'documents = ["tarif"]')


def test_the_sample_names_what_there_is() -> None:
    assert KINDS["two_persons"]("", SAMPLE.read_bytes()) == "all"
    assert parse_setting(SAMPLE.read_bytes()).transfers == {"issue", "other"}


async def test_one_decision_counts_whoever_decides_at_once(office: Operators) -> None:
    await office.put("amina", 1, "two_persons", ALL)
    for number in range(10, 16):
        told = await office.put("amina", number, "rates", b'rate = "%d"' % number, "KES/UGX")
        digest, before = (await office.shown(told.proposal_id)).digest, office.rate()
        deciders = [("baraka", True), ("chichi", False)][:: 1 if number % 2 else -1]
        office.node.immediate = False
        calls = [
            asyncio.ensure_future(office.decide(name, told.proposal_id, approve=approve, digest=digest))
            for name, approve in deciders
        ]
        while not all(call.done() for call in calls):
            if office.node.waiting:
                office.node.apply_next()
            await asyncio.sleep(0.001)
        office.node.immediate = True
        first, second = [await call for call in calls]
        assert (first.state, first.checker) == (second.state, second.checker)
        approved = first.state == STATES.PROPOSAL_STATE_APPROVED
        assert office.rate() == (b'rate = "%d"' % number if approved else before)
        told = await office.put("amina", number, "rates", b'rate = "%d"' % number, "KES/UGX")
        assert told.status == (0 if approved else REFUSED)


async def test_accounts_owe_more_and_get_pins_by_two_persons(office: Operators) -> None:
    assert (await office.update("amina", 1, "wanjiku", set_overdraft_limit_minor=5)).status_name == "ok"
    office.node.put_rules()
    await office.put("amina", 2, "two_persons", ALL)
    verifier = office.row("wanjiku")[Column.PIN_VERIFIER_0]
    changes: list[dict[str, Any]] = [{"set_overdraft_limit_minor": 6}, {"reset_pin": "7531"}, {"set_pin": "7531"}]
    phone = ledger_pb2.Handle(key="msisdn", value="254712000001")
    changes += [{"set_flags": 0}, {"change_flags": ledger_pb2.FlagChange(remove=BOUNDED)}, {"remove_handle": phone}]
    for number, change in enumerate(changes, 3):
        told = await office.update("amina", number, "wanjiku", **change)
        assert (told.status, told.account_number) == (WAITS, office.people["wanjiku"])
        assert "7531" not in str(await office.shown(told.proposal_id))
    assert (await office.update("amina", 20, "wanjiku", set_overdraft_limit_minor=4)).status_name == "ok"
    assert (await office.update("amina", 1, "wanjiku", set_overdraft_limit_minor=5)).status_name == "exists"
    row = office.row("wanjiku")
    assert (row[Column.OVERDRAFT_LIMIT], row[Column.PIN_VERIFIER_0], row[Column.FLAGS]) == (4, verifier, BOUNDED)
    told = await office.update("amina", 21, "wanjiku", set_overdraft_limit_minor=50_000)
    shown = await office.shown(told.proposal_id)
    assert (shown.now, shown.asked) == ("KES 0.04\n", "KES 500.00\n")
    await office.update("chichi", 22, "wanjiku", set_overdraft_limit_minor=3)
    with pytest.raises(grpc.aio.AioRpcError, match="does not match the proposal"):
        await office.decide("baraka", told.proposal_id, digest=shown.digest)
    assert (await office.decide("baraka", told.proposal_id)).outcome == "ok"
    assert office.row("wanjiku")[Column.OVERDRAFT_LIMIT] == 50_000


async def test_an_account_that_may_owe_is_not_opened_by_one_person(office: Operators) -> None:
    await office.put("amina", 1, "two_persons", ALL)
    stub = office.ledger("amina")

    async def open_account(number: int, **fields: Any) -> Any:
        new = ledger_pb2.NewAccount(
            **({"request_id": raw(number << 64), "ledger": 404, "kind": 1, "flags": BOUNDED} | fields)
        )
        return (await stub.CreateAccounts(ledger_pb2.CreateAccountsRequest(accounts=[new]))).results[0]

    for fields in ({"flags": 0}, {"overdraft_limit_minor": 1}):
        with pytest.raises(grpc.aio.AioRpcError, match="an overdraft needs a second approver"):
            await open_account(2, **fields)
    opened = await open_account(3)
    assert opened.status_name == "ok"
    office.people["new"] = opened.account_number
    assert (await office.update("amina", 4, "new", reset_pin="7531")).status_name == "ok", "its first PIN"
    verifier = office.row("new")[Column.PIN_VERIFIER_0]
    assert (await open_account(3, pin="8642")).status_name == "exists"
    assert office.row("new")[Column.PIN_VERIFIER_0] == verifier


@pytest.mark.parametrize("approve", [True, False])
async def test_money_is_issued_by_two_persons(office: Operators, approve: bool) -> None:
    def transfers(first: int, payer: str) -> ledger_pb2.CreateTransfersRequest:
        return ledger_pb2.CreateTransfersRequest(
            transfers=[
                ledger_pb2.Transfer(
                    id=raw(number), debit_account=office.people[payer], credit_account=office.people["otieno"],
                    amount_minor=1_000, ledger=404, code=1,
                )
                for number in (first, first + 1)
            ]
        )  # fmt: skip

    def balance() -> int:
        row = office.row("otieno")
        return int(row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED])

    stub, before = office.ledger("amina"), balance()
    issued = await stub.CreateTransfers(transfers(100, "issuance"))
    await office.put("amina", 1, "two_persons", ALL)
    again = await stub.CreateTransfers(transfers(100, "issuance"))
    assert [(one.status, one.duplicate) for one in (*issued.results, *again.results)] == [(0, False)] * 2 + [
        (0, True)
    ] * 2
    assert [one.status for one in (await stub.CreateTransfers(transfers(200, "wanjiku"))).results] == [0, 0]
    mixed = transfers(300, "issuance")
    mixed.transfers.extend(transfers(250, "wanjiku").transfers)  # of other callers of the same client
    told = await stub.CreateTransfers(mixed)
    assert [one.status for one in told.results] == [Status.WAITS_FOR_ANOTHER_PERSON] * 2 + [0, 0]
    assert balance() == before + 6_000
    shown = await office.shown(told.proposal_id)
    assert shown.what == "2 transfers of KES 20.00"
    assert shown.asked.startswith("KES 10.00 from ")
    for _ in range(2):
        decided = await office.decide("baraka", told.proposal_id, approve=approve, digest=shown.digest)
        assert decided.outcome == ("ok" if approve else "")
        assert balance() == before + (8_000 if approve else 6_000)
    late = await stub.CreateTransfers(transfers(300, "issuance"))
    assert [one.status_name for one in late.results] == ["ok" if approve else "refused_by_another_person"] * 2


async def test_what_nobody_decides_lapses(office: Operators) -> None:
    await office.put("amina", 1, "two_persons", ALL)
    told = await office.put("amina", 2, "rates", b'rate = "28"', "KES/UGX")
    stub = office.config("baraka")

    async def listed(*, decided: bool = False) -> list[str]:
        answer = await stub.ListProposals(config_pb2.ListProposalsRequest(decided=decided))
        return [one.proposal_id for one in answer.proposals]

    assert await listed() == [told.proposal_id]
    office.now_ns += (EXPIRY_DAYS * 86_400 + 1) * 10**9
    assert (await listed(), await listed(decided=True)) == ([], [told.proposal_id])
    with pytest.raises(grpc.aio.AioRpcError, match="expired after 7 days"):
        await office.decide("baraka", told.proposal_id)
    assert office.rate() == b""
