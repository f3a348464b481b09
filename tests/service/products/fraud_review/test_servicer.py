"""Held payments over real gRPC on the real ledger: the queue, the story behind one, a verdict that counts once."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from hashlib import blake2b
from pathlib import Path
from typing import Any

import grpc
import pytest
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from kibubu.review.v1 import review_pb2, review_pb2_grpc
from prometheus_client import CollectorRegistry

from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from node.ledger import ruleset
from node.ledger.columns import Column
from node.ledger.entry import encode_entry
from node.ledger.records import leg_id
from node.ledger.statuses import CommandStatus, FraudDecision, PaymentStatus
from node.payments.kinds import KindTerms
from node.payments.plan import HOLD_TIMEOUT_S, VERDICT_LEG
from node.products.fraud_review.rules.labels import KIND as LABELS
from node.products.fraud_review.rules.labels import Labels
from node.products.fraud_review.rules.queue import ReviewQueue
from node.products.fraud_review.rules.verdicts import OPINIONS, Opinion, Verdicts
from node.products.pay_requests.records import PayRequests
from node.service.fraud.client import FraudClient
from node.service.fraud.rules import KIND as RULES
from node.service.fraud.rules import NO_LISTS, FraudRules, Listed, Rule, rules_in_force
from node.service.fraud.thresholds import KEY, KIND, thresholds_in_force
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.stages.intake import order_of
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.guard import Guard
from node.service.rpc.metrics import NodeMetrics
from node.service.rpc.raft_waits import ReadBarrier
from node.service.settings.documents import KINDS
from node.servicers.review import ReviewServicer
from node.storage.tariff_files import load_tariffs
from node.warm_up import warm_up
from tests.ledger.building import transfer
from tests.service.one_node import PIN, PIN_KEY, START_NS, OneNode
from tests.service.served import channel_to

AMOUNT = 300_000  # above what passes when the sidecar does not answer
RELEASE, REFUSE = review_pb2.VERDICT_RELEASE, review_pb2.VERDICT_REFUSE


class Office:
    """A leader whose sidecar is down, and an analyst with a stub."""

    def __init__(self, node: OneNode, certificates: Path, rules: FraudRules = NO_LISTS) -> None:
        self.node, self.people = node, node.people()
        metrics, tariffs = NodeMetrics(CollectorRegistry()), load_tariffs()
        own = tls_paths(certificates, "node", "n1")
        self.fraud = FraudClient("127.0.0.1:1", own.ca, own.cert, own.key, 200, metrics)
        admission = Admission(node, metrics, leader_address=lambda: "", time_ns=lambda: START_NS)
        self.view = LedgerView(node.store, tariffs, PIN_KEY, lambda: START_NS)
        self.pipeline = PaymentPipeline(
            self.view,
            admission,
            self.fraud,
            metrics,
            unscored_allow_max_minor=100_000,
            rules=rules_in_force(node.store, rules),
        )
        guard = Guard(node, metrics, lambda: "")
        barrier = ReadBarrier(node, lambda: "")
        thresholds = thresholds_in_force(node.store)
        self.admission = admission
        held = ReviewQueue(node.store, tariffs, thresholds)
        self.servicer = ReviewServicer(
            held, admission, barrier, guard, self.view, self.pipeline, Verdicts(node.store, admission, thresholds),
            Labels(node.store, held),
        )  # fmt: skip
        self.stub: Any = None

    async def hold(self, number: int, payer: str = "254712000001", payee: str = "0712000002") -> bytes:
        payment = payments_pb2.Payment(
            kind=payments_pb2.PAYMENT_KIND_SEND_MONEY, payer_msisdn=payer, payee=payee, amount_minor=AMOUNT,
            currency="KES",
        )  # fmt: skip
        order = order_of(self.view, number, payment)
        assert not isinstance(order, PaymentStatus)
        outcome = await self.pipeline.decide(order, PIN)
        assert outcome.status_name == "held_for_review"
        return number.to_bytes(16, "big")

    def balance(self, name: str) -> tuple[int, int]:
        """(balance, of it reserved)"""
        row = self.node.store.columns[self.people[name]]
        return int(row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED]), int(row[Column.DEBITS_PENDING])

    async def queue(self, size: int = 0) -> review_pb2.ListHeldPaymentsResponse:
        return await self.stub.ListHeldPayments(review_pb2.ListHeldPaymentsRequest(page_size=size), timeout=10)

    async def get(self, payment_id: bytes) -> review_pb2.GetHeldPaymentResponse:
        return await self.stub.GetHeldPayment(review_pb2.GetHeldPaymentRequest(payment_id=payment_id), timeout=10)

    async def pay(self, number: int, payer: str = "254712000001", payee: str = "254712000002") -> payments_pb2.Outcome:
        payment = payments_pb2.Payment(
            kind=payments_pb2.PAYMENT_KIND_SEND_MONEY, payer_msisdn=payer, payee=payee, amount_minor=50_000,
            currency="KES",
        )  # fmt: skip
        order = order_of(self.view, number, payment)
        assert not isinstance(order, PaymentStatus)
        return await self.pipeline.decide(order, PIN)

    async def set_thresholds(self, text: str) -> None:
        await self.put(KIND, text)

    async def labels(self, size: int = 0, until_ns: int = 0) -> list[tuple[str, bool, str]]:
        found, token, pages = [], "", 0
        while True:
            request = review_pb2.ListLabelsRequest(page_size=size, page_token=token, until_ns=until_ns)
            answer = await self.stub.ListLabels(request, timeout=10)
            found += [(label.payment_id.hex()[-2:], label.is_fraud, label.source) for label in answer.labels]
            token, pages = answer.next_page_token, pages + 1
            if not token:
                return found
            assert pages < 50

    async def put(self, kind: str, text: str, key: str = KEY) -> None:
        put = raft_pb2.PutDocument(kind=kind, key=key, body=text.encode(), author="test")
        command = raft_pb2.Command(request_id=blake2b(text.encode(), digest_size=16).digest(), put_document=put)
        (outcome,) = (await self.admission.submit(commands=[command])).commands
        assert outcome.status == CommandStatus.OK

    async def decide(self, payment_id: bytes, verdict: Any, analyst: str = "amina", comment: str = "") -> Any:
        request = review_pb2.DecideHeldPaymentRequest(
            payment_id=payment_id, verdict=verdict, analyst=analyst, comment=comment
        )
        return await self.stub.DecideHeldPayment(request, timeout=10)


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("certificates")
    ensure_certificates(folder, [("node", "n1")])
    return folder


@pytest.fixture(scope="module", autouse=True)
def warm() -> None:
    """A kernel that is compiled by the first payment would take longer than a payment may."""
    warm_up()


@pytest.fixture
async def office(node: OneNode, certificates: Path) -> AsyncIterator[Office]:
    office = Office(node, certificates)
    async with channel_to(review_pb2_grpc.add_ReviewServiceServicer_to_server, office.servicer) as channel:
        office.stub = review_pb2_grpc.ReviewServiceStub(channel)
        yield office
    await office.fraud.close()


async def test_the_queue_shows_who_waits_and_why(office: Office) -> None:
    assert (await office.queue()).waiting_total == 0
    ids = [await office.hold(number) for number in (7, 8)]
    ids.append(await office.hold(9, "254712000002", "0712000003"))
    answer = await office.queue(2)
    assert (answer.waiting_total, [held.payment_id for held in answer.payments]) == (3, ids[:2])
    held = answer.payments[0]
    assert (held.payer.name, held.payer.handle, held.payee.name) == ("Wanjiku", "254712000001", "Otieno")
    assert (held.amount_minor, held.currency, held.decision) == (AMOUNT, "KES", FraudDecision.HOLD_UNSCORED)
    assert held.expire_time_ns - held.held_time_ns == HOLD_TIMEOUT_S * 10**9
    assert held.state == review_pb2.REVIEW_STATE_WAITING
    office.node.store.checkpoint(wait=True)
    assert await office.queue(2) == answer  # read from disk by now, the same


async def test_a_release_moves_the_money_and_the_fee_once(office: Office) -> None:
    payment_id = await office.hold(7)
    reserved = office.balance("wanjiku")
    assert reserved[0] == 1_000_000
    assert reserved[1] > AMOUNT
    first = await office.decide(payment_id, RELEASE)
    assert (first.status, first.state, first.duplicate) == (0, review_pb2.REVIEW_STATE_RELEASED, False)
    assert office.balance("wanjiku") == (1_000_000 - reserved[1], 0)
    assert office.balance("otieno") == (1_000_000 + AMOUNT, 0)
    assert office.balance("fees")[0] + office.balance("excise")[0] == reserved[1] - AMOUNT
    again = await office.decide(payment_id, RELEASE)
    assert (again.status, again.duplicate, again.position) == (0, True, first.position)
    for verdict, analyst in ((REFUSE, "amina"), (RELEASE, "baraka")):
        other = await office.decide(payment_id, verdict, analyst)
        assert other.status_name == "id_used_for_another_transfer"
        assert other.state == review_pb2.REVIEW_STATE_RELEASED
    assert office.balance("otieno") == (1_000_000 + AMOUNT, 0)
    shown = (await office.get(payment_id)).payment
    assert (shown.state, shown.analyst) == (review_pb2.REVIEW_STATE_RELEASED, "amina")
    assert (await office.queue()).waiting_total == 0


async def test_a_refusal_leaves_the_money_with_the_payer(office: Office) -> None:
    payment_id = await office.hold(7)
    assert (await office.decide(payment_id, REFUSE)).state == review_pb2.REVIEW_STATE_REFUSED
    assert office.balance("wanjiku") == (1_000_000, 0)
    assert office.balance("otieno") == (1_000_000, 0)
    assert (await office.get(payment_id)).payment.state == review_pb2.REVIEW_STATE_REFUSED


async def test_above_an_amount_two_different_analysts_must_agree(office: Office) -> None:
    await office.set_thresholds(f"two_person_above_minor = {AMOUNT - 1}")
    payment_id = await office.hold(7)
    assert (await office.get(payment_id)).payment.analysts_needed == 2
    for _ in range(2):  # the same analyst again is no second one
        first = await office.decide(payment_id, RELEASE, "amina", "called him; he knows her")
        assert (first.status, first.state, first.analysts_missing) == (0, review_pb2.REVIEW_STATE_WAITING, 1)
    other = await office.decide(payment_id, REFUSE, "baraka", "a mule")
    assert (other.state, other.analysts_missing) == (review_pb2.REVIEW_STATE_WAITING, 1)
    assert office.balance("otieno") == (1_000_000, 0)
    shown = (await office.get(payment_id)).payment
    assert [(one.analyst, one.verdict, one.comment) for one in shown.opinions] == [
        ("amina", RELEASE, "called him; he knows her"), ("baraka", REFUSE, "a mule"),
    ]  # fmt: skip
    changed = await office.decide(payment_id, RELEASE, "baraka", "looked again")
    assert (changed.state, changed.analysts_missing) == (review_pb2.REVIEW_STATE_RELEASED, 0)
    assert office.balance("otieno") == (1_000_000 + AMOUNT, 0)
    versions = office.node.store.document_versions("review", payment_id.hex())
    assert [document.author for document in versions] == ["baraka", "baraka", "amina"]
    late = await office.decide(payment_id, REFUSE, "chege")
    assert late.status_name == "id_used_for_another_transfer"
    assert len(office.node.store.document_versions("review", payment_id.hex())) == 3


@pytest.mark.parametrize("rules", [ruleset.NEWEST, ruleset.SAFEGUARDS])
async def test_leader_change_leaves_no_deciding_opinion_without_its_verdict(office: Office, rules: int) -> None:
    office.node.put_rules(rules)
    payment_id = await office.hold(7)
    office.node.immediate = False
    deciding = asyncio.create_task(office.decide(payment_id, RELEASE))
    await office.node.until_waiting()
    office.node.lose_next(but_apply=True)
    with pytest.raises(grpc.RpcError, match="unknown"):
        await deciding
    office.node.immediate = True
    shown = (await office.get(payment_id)).payment
    assert (shown.state, len(shown.opinions)) == (review_pb2.REVIEW_STATE_RELEASED, 1)
    assert (await office.decide(payment_id, RELEASE)).duplicate


@pytest.mark.parametrize("rules", [ruleset.NEWEST, ruleset.SAFEGUARDS])
async def test_of_two_simultaneous_verdicts_only_the_first_is_recorded(office: Office, rules: int) -> None:
    office.node.put_rules(rules)
    payment_id = await office.hold(7)
    office.node.immediate = False
    first = asyncio.create_task(office.decide(payment_id, RELEASE, "amina"))
    await office.node.until_waiting()
    second = asyncio.create_task(office.decide(payment_id, REFUSE, "baraka"))
    await office.node.until_waiting(2)
    office.node.immediate = True
    while office.node.waiting:
        office.node.apply_next()
    assert [(await one).status_name for one in (first, second)] == ["ok", "id_used_for_another_transfer"]
    (label,) = (await office.stub.ListLabels(review_pb2.ListLabelsRequest(page_token=f"review:{0:032x}"))).labels
    assert (label.is_fraud, label.author) == (False, "amina")


@pytest.mark.parametrize("rules", [ruleset.NEWEST, ruleset.SAFEGUARDS])
async def test_queued_verdict_is_dropped_if_another_node_has_led_since(office: Office, rules: int, monkeypatch) -> None:
    node, gather = office.node, office.admission._gather
    node.put_rules(rules)
    await office.set_thresholds("two_person_above_minor = 0")
    payment_id = await office.hold(7)
    await office.decide(payment_id, RELEASE, "amina")

    def after_another_leader():
        monkeypatch.undo()
        node.command(put_document=OPINIONS.command(7, [Opinion("amina", "refuse", "")]).put_document)
        node.term += 2
        return gather()

    monkeypatch.setattr(office.admission, "_gather", after_another_leader)
    with pytest.raises(grpc.RpcError, match="not the leader"):
        await office.decide(payment_id, RELEASE, "baraka")
    assert (await office.decide(payment_id, RELEASE, "baraka")).analysts_missing == 1
    assert office.balance("otieno") == (1_000_000, 0)


async def test_verdict_moves_no_money_if_an_opinion_that_it_counted_has_changed(office: Office) -> None:
    office.node.put_rules()
    await office.set_thresholds("two_person_above_minor = 0")
    payment_id = await office.hold(7)
    await office.decide(payment_id, RELEASE, "amina")
    changed = OPINIONS.command(7, [Opinion("amina", "refuse", "")]).put_document
    office.node.before_next_entry(lambda: office.node.command(put_document=changed))
    assert (await office.decide(payment_id, RELEASE, "baraka")).state == review_pb2.REVIEW_STATE_WAITING
    assert office.balance("otieno") == (1_000_000, 0)
    await office.decide(payment_id, RELEASE, "amina")
    assert (await office.decide(payment_id, RELEASE, "baraka")).status_name == "ok"
    assert office.balance("otieno") == (1_000_000 + AMOUNT, 0)


@pytest.mark.parametrize("rules", [ruleset.NEWEST, ruleset.SAFEGUARDS])
async def test_retry_applies_the_verdict_of_an_opinion_that_an_earlier_release_stored(office: Office, rules: int):
    office.node.put_rules(rules)
    payment_id = await office.hold(7)
    office.node.command(put_document=OPINIONS.command(7, [Opinion("amina", "release", "")]).put_document)
    assert (await office.decide(payment_id, RELEASE)).state == review_pb2.REVIEW_STATE_RELEASED


@pytest.mark.parametrize("rules", [ruleset.NEWEST, ruleset.SAFEGUARDS])
async def test_two_who_speak_at_once_are_both_heard(office: Office, rules: int) -> None:
    office.node.put_rules(rules)
    await office.set_thresholds("two_person_above_minor = 0")
    payment_id = await office.hold(7)
    said = await asyncio.gather(*(office.decide(payment_id, RELEASE, name) for name in ("amina", "baraka")))
    assert office.balance("otieno") == (1_000_000 + AMOUNT, 0)
    assert [one.state for one in said].count(review_pb2.REVIEW_STATE_RELEASED) >= 1
    assert len((await office.get(payment_id)).payment.opinions) == 2


@pytest.mark.parametrize("rules", [ruleset.NEWEST, ruleset.SAFEGUARDS])
async def test_nobody_speaks_for_analysts_or_keeps_them_from_deciding_by_hand(office: Office, rules: int) -> None:
    """By a transfer of the raw ledger under the id that the verdict will have."""
    office.node.put_rules(rules)
    payment_id, people = await office.hold(7), office.people
    for leg in range(3):
        squatted = transfer(leg_id(7, VERDICT_LEG + leg), people["issuance"], people["fees"], 1)
        squatted["narrative"] = b"release:baraka"
        await office.admission.submit(transfers=squatted.tobytes())
    assert (await office.get(payment_id)).payment.analyst == ""
    assert (await office.decide(payment_id, RELEASE)).state == review_pb2.REVIEW_STATE_RELEASED
    assert office.balance("otieno") == (1_000_000 + AMOUNT, 0)
    assert (await office.get(payment_id)).payment.analyst == "amina"
    late = await office.decide(payment_id, REFUSE, "chege")
    assert (late.status_name, late.state) == ("id_used_for_another_transfer", review_pb2.REVIEW_STATE_RELEASED)
    assert office.balance("otieno") == (1_000_000 + AMOUNT, 0)


async def test_at_the_amount_one_analyst_is_enough(office: Office) -> None:
    await office.set_thresholds(f"two_person_above_minor = {AMOUNT}")
    payment_id = await office.hold(7)
    assert (await office.decide(payment_id, REFUSE)).state == review_pb2.REVIEW_STATE_REFUSED


async def test_rules_of_the_ledger_replace_a_nodes_own_and_a_bad_version_changes_nothing(office: Office) -> None:
    assert (await office.pay(1)).decision == FraudDecision.ALLOW_UNSCORED
    await office.put(RULES, "cap_minor = 40000")
    assert (await office.pay(2)).status_name == "held_for_review"
    await office.put(RULES, "nonsense = 1")
    assert (await office.pay(3)).status_name == "held_for_review"
    await office.put(RULES, "cap_minor = 0")
    assert (await office.pay(4)).decision == FraudDecision.ALLOW_UNSCORED


async def test_labels_are_verdicts_and_what_was_said_later(office: Office) -> None:
    ids = [await office.hold(number) for number in (7, 8, 9)]
    await office.pay(10)
    await office.decide(ids[0], RELEASE)
    await office.decide(ids[1], REFUSE)
    for size in (0, 1):
        assert await office.labels(size) == [("07", False, "verdict"), ("08", True, "verdict")]
    await office.put(LABELS, 'label = "fraud"\nsource = "customer_report"\ncomment = "a"', ids[0].hex())
    await office.put(LABELS, 'label = "honest"\nsource = "confirmed"', f"{10:032x}")
    expected = [("07", True, "customer_report"), ("0a", False, "confirmed"), ("08", True, "verdict")]
    for size in (0, 1):
        assert await office.labels(size) == expected
    assert await office.labels(until_ns=START_NS + 10**12) == expected
    assert await office.labels(until_ns=START_NS - 1) == []
    for token in ("nonsense", "tariff:" + "0" * 32, "review:0"):
        with pytest.raises(grpc.aio.AioRpcError, match="page_token: must be the next_page_token"):
            await office.stub.ListLabels(review_pb2.ListLabelsRequest(page_token=token), timeout=10)


@pytest.mark.parametrize(
    ("key", "body", "complaint"),
    [
        ("short", b"", "key: must be a payment ID"),
        ("0" * 32, b"label = 1", "label: must be fraud or honest"),
        ("0" * 32, b'label = "fraud"', "source: must be one of"),
        ("0" * 32, b'label = "fraud"\nsource = "rumour"', "source: must be one of"),
        ("0" * 32, b'label = "fraud"\nsource = "confirmed"\nmore = 1', "may contain only"),
        ("0" * 32, b'label = "fraud"\nsource = "confirmed"\ncomment = 1', "comment: must be a string"),
        ("0" * 32, b"\xff", "body: must be TOML"),
    ],
)
def test_a_wrong_label_is_refused(key: str, body: bytes, complaint: str) -> None:
    with pytest.raises(ValueError, match=complaint):
        KINDS[LABELS](key, body)


async def test_the_links_between_accounts(office: Office) -> None:
    payment_id = await office.hold(7)
    await office.hold(9, "254712000003", "0712000002")
    links = (await office.get(payment_id)).links
    assert {(link.from_name, link.to_name, link.payments, link.amount_minor) for link in links} == {
        ("Wanjiku", "Otieno", 1, AMOUNT), ("Achieng", "Otieno", 1, AMOUNT),
    }  # fmt: skip


async def test_nobody_decides_in_time(office: Office) -> None:
    payment_id = await office.hold(7)
    office.node.write(encode_entry(START_NS + (HOLD_TIMEOUT_S + 1) * 10**9, transfers=b""))
    assert (await office.queue()).waiting_total == 0
    assert (await office.get(payment_id)).payment.state == review_pb2.REVIEW_STATE_EXPIRED
    late = await office.decide(payment_id, RELEASE)
    assert late.status != 0
    assert late.state == review_pb2.REVIEW_STATE_EXPIRED
    assert office.balance("wanjiku") == (1_000_000, 0)
    found = await office.get(payment_id)
    assert found.payment.analyst == ""
    assert (found.payer_history[0].is_pending, found.payer_history[0].came_back) == (False, True)


async def test_the_story_of_both_accounts(office: Office) -> None:
    await office.hold(7)
    payment_id = await office.hold(8)
    answer = await office.get(payment_id)
    assert answer.found
    assert [(item.is_debit, item.is_pending, item.amount_minor) for item in answer.payer_history] == [
        (True, True, AMOUNT), (True, True, AMOUNT), (False, False, 1_000_000),
    ]  # fmt: skip
    assert [item.other_name for item in answer.payee_history][:2] == ["Wanjiku", "Wanjiku"]
    await office.decide(payment_id, RELEASE)
    moved, waits, *_ = (await office.get(payment_id)).payer_history
    assert (moved.amount_minor, moved.is_pending, moved.balance_after_minor) == (
        AMOUNT,
        False,
        694_700,
    )  # after the fee
    assert (waits.is_pending, waits.came_back, waits.balance_after_minor) == (True, False, 1_000_000)
    assert not (await office.get(b"\x01" * 16)).found


@pytest.mark.parametrize(
    ("payment_id", "verdict", "analyst", "complaint"),
    [
        (b"short", RELEASE, "amina", "payment_id: must be 16 bytes"),
        (b"\x01" * 16, RELEASE, "amina", "payment_id: no held payment has this ID"),
        (b"\x01" * 16, 0, "amina", "verdict: must be release or refuse"),
        (b"\x01" * 16, RELEASE, "", "analyst: must be 1 to 20 printable bytes"),
        (b"\x01" * 16, RELEASE, "x" * 21, "analyst: must be 1 to 20 printable bytes"),
        (b"\x01" * 16, RELEASE, "a\nb", "analyst: must be 1 to 20 printable bytes"),
    ],
)
async def test_a_bad_verdict_names_its_field(
    office: Office, payment_id: bytes, verdict: Any, analyst: str, complaint: str
) -> None:
    proposed = office.node.proposed
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await office.decide(payment_id, verdict, analyst)
    assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert complaint in str(caught.value.details())
    with pytest.raises(grpc.aio.AioRpcError, match="page_size: must be at most 500"):
        await office.queue(501)
    assert office.node.proposed == proposed


async def test_an_ordinary_payment_is_not_an_analysts(office: Office) -> None:
    order = order_of(office.view,
        5,
        payments_pb2.Payment(
            kind=payments_pb2.PAYMENT_KIND_SEND_MONEY, payer_msisdn="254712000001", payee="0712000002",
            amount_minor=50_000, currency="KES",
        ),
    )  # fmt: skip
    assert not isinstance(order, PaymentStatus)
    assert (await office.pipeline.decide(order, PIN)).status_name == "ok"
    assert not (await office.get((5).to_bytes(16, "big"))).found


async def test_a_rule_is_applied_and_is_the_first_reason(tmp_path: Path, certificates: Path) -> None:
    node = OneNode(tmp_path)
    later = START_NS + 1
    lists = (Listed("254712000003", Rule.REFUSE_LIST, later), Listed("254712000001", Rule.ALLOW_LIST, later))
    office = Office(node, certificates, FraudRules(cap_minor=40_000, lists=lists))

    async def pay(number: int, payer: str, payee: str) -> payments_pb2.Outcome:
        payment = payments_pb2.Payment(
            kind=payments_pb2.PAYMENT_KIND_SEND_MONEY, payer_msisdn=payer, payee=payee, amount_minor=50_000,
            currency="KES",
        )  # fmt: skip
        order = order_of(office.view, number, payment)
        assert not isinstance(order, PaymentStatus)
        return await office.pipeline.decide(order, PIN)

    assert (await pay(1, "254712000001", "254712000002")).decision == FraudDecision.ALLOW_UNSCORED
    assert (await pay(2, "254712000002", "254712000003")).status_name == "refused_by_fraud_check"
    assert (await pay(3, "254712000002", "254712000001")).decision == FraudDecision.ALLOW_UNSCORED
    stored = node.store.lookup_payment(2)
    assert stored is not None
    assert int(stored.record["reason_1"]) == 200 + Rule.REFUSE_LIST
    await office.fraud.close()
    node.store.close()


async def test_a_voucher_that_would_be_held_is_refused(office: Office) -> None:
    """It cannot wait for an analyst and for its bearer at once."""
    office.node.agents()
    payment = payments_pb2.Payment(
        kind=payments_pb2.PAYMENT_KIND_SEND_TO_UNREGISTERED, payer_msisdn="254712000001", payee="0712000077",
        amount_minor=AMOUNT, currency="KES",
    )  # fmt: skip
    order = order_of(office.view, 9, payment)
    assert not isinstance(order, PaymentStatus)
    outcome = await office.pipeline.decide(order, PIN)
    assert (outcome.status_name, outcome.decision) == ("refused_by_fraud_check", FraudDecision.HOLD_UNSCORED)
    assert office.balance("wanjiku") == (1_000_000, 0)


async def test_a_deposit_is_watched_and_not_stopped(office: Office) -> None:
    """The customer's cash lies on the agent's counter by then."""
    office.people |= office.node.agents()
    payment = payments_pb2.Payment(
        kind=payments_pb2.PAYMENT_KIND_CASH_IN, payer="20001", payee="0712000001", amount_minor=AMOUNT, currency="KES"
    )
    order = order_of(office.view, 9, payment)
    assert not isinstance(order, PaymentStatus)
    outcome = await office.pipeline.decide(order, PIN)
    assert (outcome.status_name, outcome.decision) == ("ok", FraudDecision.ALLOW_UNSCORED)
    assert office.balance("wanjiku") == (1_000_000 + AMOUNT, 0)


def at_a_counter(kind: Any, payee: str) -> payments_pb2.Payment:
    return payments_pb2.Payment(
        kind=kind, payer_msisdn="254712000001", payee=payee, amount_minor=AMOUNT, currency="KES"
    )  # fmt: skip


COUNTERS = [
    (payments_pb2.PAYMENT_KIND_CASH_OUT, "20001"),
    (payments_pb2.PAYMENT_KIND_PAY_TILL, "123456"),
    (payments_pb2.PAYMENT_KIND_BUY_AIRTIME, "254712000001"),
]


@pytest.mark.parametrize(("kind", "payee"), COUNTERS)
async def test_what_is_handed_over_at_once_is_refused_instead_of_held(office: Office, kind: Any, payee: str) -> None:
    office.node.agents()
    order = order_of(office.view, 9, at_a_counter(kind, payee))
    assert not isinstance(order, PaymentStatus)
    outcome = await office.pipeline.decide(order, PIN)
    assert (outcome.status_name, outcome.decision) == ("refused_by_fraud_check", FraudDecision.HOLD_UNSCORED)
    assert office.balance("wanjiku") == (1_000_000, 0)
    assert not (await office.queue()).payments


@pytest.mark.parametrize(("kind", "payee"), COUNTERS)
async def test_what_an_earlier_version_held_at_a_counter_can_only_go_back(
    office: Office, kind: Any, payee: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The customer left without cash or goods, and may have bought them again since."""
    office.node.agents()
    order = order_of(office.view, 9, at_a_counter(kind, payee))
    assert not isinstance(order, PaymentStatus)
    with monkeypatch.context() as earlier:
        earlier.setattr(KindTerms, "may_be_held", True)
        assert (await office.pipeline.decide(order, PIN)).status_name == "held_for_review"
    with pytest.raises(grpc.aio.AioRpcError, match="must be refuse"):
        await office.decide((9).to_bytes(16, "big"), RELEASE)
    assert (await office.decide((9).to_bytes(16, "big"), REFUSE)).status_name == "ok"
    assert office.balance("wanjiku") == (1_000_000, 0)


@pytest.mark.parametrize(("verdict", "state"), [(RELEASE, "PAID"), (REFUSE, "DECLINED")])
async def test_a_request_to_pay_that_is_held_is_paid_by_the_verdict(office: Office, verdict: Any, state: str) -> None:
    """Its first leg has an id that follows from the request; the verdict finds it."""
    requests, asked = PayRequests(office.view), (77).to_bytes(16, "big")
    new = requests.checked(
        payments_pb2.RequestPaymentRequest(
            pay_request_id=asked,
            merchant="888880",
            payer_msisdn="254712000001",
            amount_minor=AMOUNT,
            currency="KES",
            reference="ACC 9",
        )
    )
    assert isinstance(new, payments_pb2.PayRequest)
    for command in requests.commands(new, requests.account_of(new)):
        office.node.command(put_document=command.put_document)
    payment = payments_pb2.Payment(
        kind=payments_pb2.PAYMENT_KIND_PAY_REQUEST,
        payer_msisdn="254712000001",
        original_payment_id=asked,
        currency="KES",
    )
    order = order_of(office.view, 9, payment)
    assert not isinstance(order, PaymentStatus)
    assert (await office.pipeline.decide(order, PIN)).status_name == "held_for_review"
    assert requests.state(new) == payments_pb2.PAY_REQUEST_STATE_HELD
    assert (await office.decide((9).to_bytes(16, "big"), verdict)).status_name == "ok"
    left, got = (1_000_000 - AMOUNT - 1_600, AMOUNT - 900) if verdict == RELEASE else (1_000_000, 0)
    assert (office.balance("wanjiku"), office.balance("paybill")) == ((left, 0), (got, 0))
    assert payments_pb2.PayRequestState.Name(requests.state(new)) == f"PAY_REQUEST_STATE_{state}"
