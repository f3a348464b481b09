"""Every fraud amount has a currency. By the reference amounts, KES 1 is NGN 10 or GHS 0.10."""

import asyncio
import copy
from types import SimpleNamespace

import numpy as np
import pytest
from kibubu.config.v1 import config_pb2
from kibubu.fraud.v1 import fraud_pb2
from kibubu.payments.v1 import payments_pb2 as p
from kibubu.raft.v1 import raft_pb2
from prometheus_client import CollectorRegistry

from console.compliance.monitoring.thresholds import sample_for
from fraud.model import SHIPPED, Model, load_model
from fraud.serve import BadRequestError, FraudServicer, Metrics, currencies_of
from fraud.slots import Slots
from fraud.stakes import rows_in_kes
from kibubu_client.currencies import CURRENCIES, Currency
from kibubu_client.default_amounts import minor_like
from node.ledger.columns import AccountKind
from node.ledger.features import FEATURE_NAMES, FEATURE_SCHEMA
from node.ledger.statuses import Status, TransferCode
from node.payments.tariffs import DatedTariffs, tariff_of
from node.products.fraud_review.rules.lists import rules_with
from node.products.fraud_review.rules.verdicts import analysts_needed
from node.service.approvals.maker_checker_rules import MakerCheckerRules
from node.service.config import _fraud_rules
from node.service.config_file import Fraud
from node.service.fraud.client import _add_costs
from node.service.fraud.rules import rules_of
from node.service.fraud.thresholds import Thresholds, thresholds_from
from node.service.payments.calls import response_of
from node.service.payments.pipeline import PaymentPipeline
from node.service.settings.documents import DocumentChanges
from node.service.transfers.pipeline import ScoringPolicy, TransferPipeline
from tests.service.leader import Leader
from tests.service.one_node import PIN, START_NS, raw
from tests.service.payments.fast_path.ways import HEADER, Sidecar
from tests.service.transfers.test_pipeline import joined, transfer

KES, GHS, NGN = 404, 936, 566
PHONES = {"KES": "25471200000", "GHS": "23324100000", "NGN": "234803123456"}
SCALED = {"KES": 1_000_00, "GHS": 100_00, "NGN": 10_000_00}
CONFIGURED = _fraud_rules(Fraud().rules)
pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler


def open_country(node, currency, *, is_swapped):
    """Return a tariff, and the accounts of a payee and two payers."""
    ledger = CURRENCIES[currency].number
    issuance = node.account("system", f"{currency}/issuance", kind=AccountKind.ISSUANCE, flags=0, ledger=ledger)
    for name, kind in (("fees", AccountKind.FEE_REVENUE), ("excise", AccountKind.EXCISE_DUTY)):
        node.account("system", f"{currency}/{name}", kind=kind, ledger=ledger)
    accounts = [node.account("msisdn", f"{PHONES[currency]}{at}", pin=PIN, ledger=ledger) for at in range(3)]
    for account in accounts:
        node.fund(account, 10**8, issuance, ledger)
        if is_swapped:
            node.command(set_sim_swap_time={"account_number": account, "swapped_s": START_NS // 10**9 - 1})
    text = HEADER.replace("KES", currency).replace("404", str(ledger)) + "[send_money]\nbands = [[1, 100000, 0]]"
    return tariff_of(text.encode(), currency), accounts


@pytest.mark.parametrize("path", ["fast", "staged", "transfers"])
@pytest.mark.parametrize(
    ("is_swapped", "document", "borders"),
    [
        (True, "", SCALED),
        (False, "", SCALED),
        (True, "sim_cool_down_from_minor = 100000\ncurrencies.NGN.sim_cool_down_from_minor = 700",
         {"KES": 1_000_00, "GHS": 1_000_00, "NGN": 700}),
        (False, "currencies.GHS.unscored_allow_max_minor = 900", SCALED | {"GHS": 900}),
    ],
)  # fmt: skip
async def test_sim_swap_and_sidecar_outage_stop_each_currency_at_its_own_amount(
    node, path, is_swapped, document, borders
):
    countries = {currency: open_country(node, currency, is_swapped=is_swapped) for currency in PHONES}
    leader, sidecar = Leader(node, tariffs=DatedTariffs.of(tariff for tariff, _ in countries.values())), Sidecar()
    sidecar.is_down, unscored = not is_swapped, Fraud().unscored_allow_max_minor
    rules = rules_of(document.encode()) if document else CONFIGURED
    sends = [
        (currency, payer, minor + more) for currency, minor in borders.items() for payer, more in ((1, -1), (2, 1))
    ]
    if path == "transfers":
        policy = ScoringPolicy((int(TransferCode.PRINCIPAL),), unscored, lambda: rules)
        scorer = SimpleNamespace(score=lambda rows, ledgers: sidecar.score(rows, None))
        pipeline = TransferPipeline(
            node.store, leader.admission, scorer, leader.metrics, policy, time_ns=lambda: START_NS
        )
        records = []
        for number, (currency, payer, minor) in enumerate(sends, 1):
            tariff, accounts = countries[currency]
            records.append(
                transfer(number, accounts[payer], accounts[0], minor, code=policy.codes[0], ledger=tariff.ledger)
            )
        statuses = [Status(one).name.lower() for one in (await pipeline.create(joined(records).tobytes()))["status"]]
    else:
        pipeline = PaymentPipeline(
            leader.view,
            leader.admission,
            sidecar,
            leader.metrics,
            unscored_allow_max_minor=unscored,
            rules=lambda: rules,
        )
        pipeline.fast_path_from = 1 if path == "fast" else 100
        payments = [
            p.Payment(
                payment_id=raw(number), kind=p.PAYMENT_KIND_SEND_MONEY, payer_msisdn=f"{PHONES[currency]}{payer}",
                payee=f"{PHONES[currency]}0", amount_minor=minor, currency=currency,
            )
            for number, (currency, payer, minor) in enumerate(sends, 1)
        ]  # fmt: skip
        answers = await pipeline.answer_all([(p.MakePaymentRequest(payment=one, pin=PIN), one) for one in payments])
        statuses = [one.outcome.status_name for one in response_of(answers).items]
    assert statuses == ["ok", "refused_by_fraud_check" if is_swapped else "held_for_review"] * 3


def test_listing_a_number_keeps_the_defaults_scaled(node):
    entry = config_pb2.FraudListEntry(msisdn="254712000001", verdict="hold", until="2040-01-01")
    assert rules_of(rules_with(node.store, CONFIGURED, entry, START_NS)).of(GHS).pin_cool_down_from_minor == 1_000_00


def test_default_rules_keep_the_digest_of_earlier_releases():
    assert repr(CONFIGURED) == (
        "FraudRules(pin_cool_down_h=24, pin_cool_down_from_minor=1000000, sim_cool_down_h=24, "
        "sim_cool_down_from_minor=100000, cap_minor=0, lists=())"
    )


def test_one_analysts_limit_is_scaled_and_raising_it_in_any_currency_needs_approval(node):
    held = [SimpleNamespace(record={"ledger": ledger, "amount_minor": 5_000_01}) for ledger in (KES, GHS)]
    assert [analysts_needed(Thresholds(), one) for one in held] == [1, 2]

    def needs_approval(body):
        return MakerCheckerRules(node.store).of_document(raft_pb2.PutDocument(kind="fraud_thresholds", body=body))

    assert not needs_approval(b"currencies.GHS.two_person_above_minor = 500000")
    assert needs_approval(b"currencies.GHS.two_person_above_minor = 500001")
    assert not needs_approval(b"two_person_above_minor = 500001")
    open_country(node, "GHS", is_swapped=False)
    assert needs_approval(b"two_person_above_minor = 500001")


@pytest.mark.parametrize(("kind", "parse"), [("fraud_rules", rules_of), ("fraud_thresholds", thresholds_from)])
def test_the_table_is_refused_if_it_is_wrong_or_a_node_is_older(node, kind, parse):
    name = "cap_minor" if parse is rules_of else "wrong_hold_minor"
    for body, complaint in {
        "currencies = 1": "currencies: must have a table",
        "[currencies.ghs]": "currencies.ghs: must be the ISO",
        "currencies.GHS.lists = 1": "currencies.GHS.lists: unknown",
        f"currencies.GHS.{name} = -1": f"currencies.GHS.{name}: must be a whole number",
    }.items():
        with pytest.raises(ValueError, match=complaint):
            parse(body.encode())
    with pytest.raises(ValueError, match="currencies: a node still runs an older release"):
        DocumentChanges(node.store, None, int, CONFIGURED).of(raft_pb2.PutDocument(kind=kind, body=b"[currencies]"))


def test_reference_amount_sizes_the_defaults_of_any_currency(as_operator, caplog):
    assert minor_like(1_000_00, Currency("XTS", 2)) == 8_00
    assert "operator.reference_amounts: XTS is missing" in caplog.text
    as_operator(country="ET", reference_amounts={"ETB": 1_200, "GHS": 200})
    assert sample_for(Currency("ETB", 2)).dormant_total_minor == 48_000_00
    assert rules_of(b"").of(GHS).sim_cool_down_from_minor == 200_00
    with pytest.raises(ValueError, match=r"reference_amounts\.ETB: must be from 1"):
        as_operator(reference_amounts={"ETB": 0})


async def test_model_judges_equal_values_equally_unless_an_earlier_release_trained_it_on_a_ledger():
    model = load_model(SHIPPED)
    shillings = np.array(model.card["golden"]["rows"], np.float32)
    shillings = np.pad(shillings, ((0, 0), (0, len(FEATURE_NAMES) - model.feature_count)))
    naira = shillings * np.array([10 if name.endswith("_minor") else 1 for name in FEATURE_NAMES], np.float32)
    rows = np.stack([shillings, naira], axis=1).reshape(-1, len(FEATURE_NAMES))
    request = fraud_pb2.ScoreRequest(feature_schema=FEATURE_SCHEMA, rows=len(rows), features=rows.tobytes())

    async def scored(model, document):
        asked, slots = copy.copy(request), Slots(model)
        _add_costs(asked, thresholds_from(document, 1) if document else Thresholds(), [KES, NGN] * len(naira))
        answer = await FraudServicer(slots, Metrics(CollectorRegistry(), slots))._answer(asked, None)
        await asyncio.sleep(0)
        results = list(zip(np.frombuffer(answer.probabilities, "<f4").tolist(), answer.decisions, strict=True))
        return results[::2], results[1::2]

    usual, in_naira = await scored(model, b"")
    assert in_naira == usual
    assert await scored(model, b"[currencies]") == (usual, usual)
    in_kes, in_naira = await scored(model, b"alert_from = 0\ncurrencies.NGN.wrong_refusal_minor = 0")
    assert (in_kes[0][1], in_naira[0][1]) == (1, 3)
    own = Model(model.trees, model.card | {"data": {"source": "the ledger of c"}}, model.costs, "00")
    _, in_naira = await scored(own, b"")
    assert [one for one, _ in in_naira] == model.score(naira).probabilities.tolist() != [one for one, _ in usual]
    request.other_currencies.add(rows=[len(rows)])
    with pytest.raises(BadRequestError, match="each row must have one currency"):
        currencies_of(request)


def test_round_amounts_follow_the_currency():
    rows = np.zeros((2, len(FEATURE_NAMES)), np.float32)
    rows[:, 0] = 30_00, 35_00
    assert rows_in_kes(rows, 100_00)[:, FEATURE_NAMES.index("amount_is_round")].tolist() == [1, 0]
