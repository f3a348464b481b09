"""What an operator sees of a real cluster: a payment in its logs and traces, and data behind every panel and rule."""

from __future__ import annotations

import json
import re
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import httpx
import pytest
from kibubu.config.v1 import config_pb2, config_pb2_grpc
from kibubu.fraud.v1 import fraud_pb2, fraud_pb2_grpc
from prometheus_client import CollectorRegistry

from cluster.bench.trail import Collector
from cluster.setup import sandbox
from cluster.setup.demo import DEMO_PIN
from cluster.setup.grafana import DASHBOARD
from fraud.drift import ROWS_MIN
from kibubu_client.channels import COMMAND_TO_SIDECAR
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import LOOPBACK, PROMETHEUS, Layout
from kibubu_shared.process.start import serve_metrics
from node.ledger.features import FEATURE_COUNT, FEATURE_SCHEMA
from tests.cluster.grafana.dashboard import rules
from tests.cluster.phone import Customer, dial, pay, promql, wait_for
from tests.kibubu_shared.process.spans import spans_of
from ussd_edge.smpp.bridge import BridgeMetrics

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]
OF_GRPC_ITSELF = re.compile(r"[IWE]\d{4} \d\d:|WARNING: All log messages before absl")
NAME, NOTE = "Zawadi Quilongo", "school fees of Tumaini"


@pytest.fixture
def api(cluster: Layout, operator: Caller) -> Iterator[httpx.Client]:
    url = f"http://{cluster.api_edge_address}/v1.2/mm"
    with httpx.Client(base_url=url, auth=(sandbox.KEY_ID, sandbox.SECRET), timeout=30) as client:
        yield client


def pay_out(api: httpx.Client, payee: str) -> None:
    body = {
        "amount": "20", "currency": "KES", "descriptionText": NOTE,
        "debitParty": [{"key": "accountid", "value": sandbox.TILL}],
        "creditParty": [{"key": "msisdn", "value": f"+{payee}"}],
    }  # fmt: skip
    answer = api.post("/transactions/type/disbursement", json=body, headers={"X-CorrelationID": str(uuid.uuid4())})
    assert answer.is_success, answer.text


def events(layout: Layout) -> list[dict[str, Any]]:
    """Fails at a line that is no JSON. The last one may be half written."""
    logs = [layout.log_file(name).read_text(encoding="utf-8") for name in layout.services if name != PROMETHEUS]
    return [json.loads(line) for log in logs for line in log.split("\n")[:-1] if not OF_GRPC_ITSELF.match(line)]


def test_payments_are_followed_by_their_ids_and_nothing_personal_is_left(
    cluster: Layout, customer: Customer, collector: Collector, api: httpx.Client
) -> None:
    payers, payee = [customer(name=NAME) for _ in range(6)], customer(name=NAME)
    before = {one.get("payment_id") for one in events(cluster)}
    with ThreadPoolExecutor(len(payers)) as phones:
        screens = list(phones.map(lambda payer: dial(cluster, payer, f"1*{payee}*20*{DEMO_PIN}"), payers))
    pay_out(api, payee)
    assert api.get(f"/accounts/msisdn/{payee}/accountname", auth=(sandbox.KEY_ID, "not-the-secret")).status_code == 401
    firsts = [one for one in events(cluster) if one["message"] in ("pay", "submit") and one["payment_id"] not in before]
    assert [one["service"] for one in firsts] == ["edge"] * len(payers) + ["api"]
    for first in firsts:
        trace_id, root = bytes.fromhex(first["payment_id"]), f"kibubu-{first['service']} {first['message']}"
        wait_for(lambda trace_id=trace_id: len(dict(spans_of(collector, trace_id))) >= 4)
        spans = spans_of(collector, trace_id)
        names = {span.span_id: name for name, span in spans} | {b"": "nobody"}
        assert {name: names[span.parent_span_id] for name, span in spans} == {
            root: "nobody", "kibubu-node decide": root,
            "kibubu-fraud score": "kibubu-node decide", "kibubu-node commit": "kibubu-node decide",
        }  # fmt: skip
    logged = events(cluster)
    for first in firsts:
        lines = {one["service"]: one for one in logged if one.get("payment_id") == first["payment_id"]}
        assert set(lines) == {first["service"], "node", "fraud"}
        assert first["service"] == "api" or any(lines["node"]["receipt"] in screen for screen in screens)

    everything = b"".join([*collector.bodies, *(path.read_bytes() for path in (cluster.home / "logs").iterdir())])
    numbers = [phone[3:] for phone in (*payers, payee)]
    personal = [*numbers, *NAME.split(), NOTE, sandbox.SECRET, "not-the-secret", f"*{DEMO_PIN}", f'"{DEMO_PIN}"']
    assert [text for text in personal if text.encode() in everything] == []


# --- Prometheus ------------------------------------------------------------------------------------------------------


@pytest.fixture
def bridge(cluster: Layout) -> Iterator[None]:
    """A local cluster has no SMPP bridge, so its metrics are served from here."""
    registry, file = CollectorRegistry(), cluster.config_file(PROMETHEUS).with_name("smpp.json")
    BridgeMetrics(registry)
    with serve_metrics((LOOPBACK, 0), registry) as server:
        file.write_text(json.dumps([{"targets": [f"{LOOPBACK}:{server.server_port}"]}]), encoding="utf-8")
        yield
        file.unlink()
        server.shutdown()


def of_a_young_cluster(expression: str) -> str:
    """It has no last week, and its alerts are still pending."""
    expression = re.sub(r"\[\w+:\w+\]", "[10s:1s]", re.sub(r" offset \w+", "", expression))
    return expression.replace("$__rate_interval", "1m").replace('="firing"', '=~"firing|pending"')


def questions_of(expression: str, *, is_alert: bool) -> set[str]:
    """Each series that it names, and the whole. An alert's comparisons answer 0 or 1 instead of filtering."""
    expression = of_a_young_cluster(expression)
    series = re.findall(r"\b(?:kibubu[_:][\w:]+|process_\w+|up\b)(?:\{[^}]*\})?", expression)
    if is_alert:
        expression = re.sub(r"\s([<>]=?|[=!]=)\s(?!bool)", r" \1 bool ", expression).replace("unless", "and")
    return {expression, *series}


def needs_a_connector(rule: dict) -> bool:
    """This cluster has none, nor the demo's products that come with it, so test_rails.py checks these rules."""
    return bool(
        re.search(
            r'job="connectors"|kibubu_(connector|partner|outgoing|incoming|suspense|overdraft|protection|job_due)_',
            rule["expr"],
        )
    )


def use_the_rarer_parts(cluster: Layout, operator: Caller) -> None:
    body = b'rate = "0.7"\nage_s_max = 86400'
    rate = config_pb2.PutDocumentRequest(request_id=new_id(), kind="rates", key="UGX/TZS", body=body)
    assert operator.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).PutDocument, rate).status_name == "ok"
    rows = fraud_pb2.ScoreRequest(
        feature_schema=FEATURE_SCHEMA, rows=ROWS_MIN, features=bytes(4 * FEATURE_COUNT * ROWS_MIN)
    )
    fraud_pb2_grpc.FraudServiceStub(operator.channel(cluster.fraud_address, COMMAND_TO_SIDECAR)).Score(rows, timeout=30)


@pytest.mark.long
@pytest.mark.usefixtures("bridge")
def test_prometheus_has_data_for_every_panel_and_every_rule(
    cluster: Layout, operator: Caller, customer: Customer, api: httpx.Client
) -> None:
    def has_data(expression: str) -> bool:
        return promql(cluster, f"count({expression})") > 0

    panels = json.loads(DASHBOARD.read_bytes())["panels"]
    here = [rule for rule in rules() if not needs_a_connector(rule)]
    sources = [*here, *(target for panel in panels for target in panel.get("targets", ()))]
    missing = {question for one in sources for question in questions_of(one["expr"], is_alert="alert" in one)}
    assert len(missing) > len(sources) > 80
    use_the_rarer_parts(cluster, operator)
    end_s = time.monotonic() + 60
    while missing and time.monotonic() < end_s:
        payer, payee = customer(), customer()
        dial(cluster, payer, f"1*{payee}*20*{DEMO_PIN}")
        pay(operator, payer, payee, 2_000, pin="1357")
        pay_out(api, payee)
        time.sleep(2.5)  # half of the time between two scrapes
        missing = {question for question in missing if not has_data(question)}
    assert not missing, "\n".join(missing)
    for wrong in ('sum(up{job="nodes"}) or vector(0) > 1', "kibubu_raft_role > kibubu_queue_entries"):
        assert not all(map(has_data, questions_of(wrong, is_alert=True))), wrong
