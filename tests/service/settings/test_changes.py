"""Each kind of document against what is in force: what changes, and what of it the leader takes for a slip."""

from __future__ import annotations

import datetime

import pytest
from kibubu.raft.v1 import raft_pb2

from cluster.setup.products import QR_SAMPLE
from node.payments.tariff_changes import Changes
from node.service.fraud.rules import FraudRules, rules_of
from node.service.settings.documents import DESCRIBERS, KINDS, DocumentChanges
from node.service.settings.tariffs import TariffsInForce
from node.storage.tariff_files import SAMPLE_FOLDER, load_tariffs
from tests.service.one_node import START_NS, OneNode
from tests.service.taxed import TAXED

REFUSED = b'[[lists]]\nmsisdn = "254712000009"\nverdict = "refuse"\nuntil = 2027-01-31\n'
OVER = REFUSED.replace(b"2027-01-31", b"2025-01-31")
TIER = b'[[tier]]\nnumber = 1\nname = "one"\ncurrency = "KES"\nutc_offset_minutes = 180\nday = 1500\n'
EDGE, NODES = (
    b'"spiffe://kibubu/edge/edge" = 2026-03-01T09:30:00Z\n',
    b"".join(b'"spiffe://kibubu/node/n%d" = 2026-03-01T09:30:00Z\n' % number for number in (1, 2)),
)


def changes(
    node: OneNode, kind: str, body: bytes, *, key: str = "", before: bytes = b"", configured: bytes = b""
) -> Changes:
    """Of `body` where `before` is in force."""
    rules = rules_of(configured) if configured else FraudRules()
    judge = DocumentChanges(node.store, TariffsInForce(node.store, load_tariffs()), lambda: START_NS, rules)
    if before:
        put = raft_pb2.PutDocument(kind=kind, key=KINDS[kind](key, before), body=before, author="amina")
        node.command(put_document=put)
    return judge.of(raft_pb2.PutDocument(kind=kind, key=KINDS[kind](key, body), body=body))


@pytest.mark.parametrize(
    ("before", "body", "unusual"),
    [
        (b"", b'rate = "2845"', []),
        (b'rate = "28.45"', b'rate = "31.295"', []),
        (b'rate = "28.45"', b'rate = "25.605"', []),
        (b'rate = "28.45"', b'rate = "31.3"', ["rate: differs by more than 10 % from the previous rate, 28.45"]),
        (b'rate = "28.45"', b'rate = "2845"', ["rate: differs by more than 10 % from the previous rate, 28.45"]),
    ],
)
def test_a_rate_far_from_the_last_one(node: OneNode, before: bytes, body: bytes, unusual: list[str]) -> None:
    assert changes(node, "rates", body, key="KES/UGX", before=before).unusual == unusual


def test_the_first_rate_of_a_direction_must_fit_the_other(node: OneNode) -> None:
    node.put_rate("KES/UGX", "28.45")
    assert changes(node, "rates", b'rate = "0.0345"', key="UGX/KES").unusual == []
    (line,) = changes(node, "rates", b'rate = "28.45"', key="UGX/KES").unusual
    assert line == "rate: is inconsistent with the rate for KES/UGX, 28.45"


@pytest.mark.parametrize("apps", [b'["wallet-app"]', b"[]"])
def test_payer_apps_wait_for_all_nodes(node: OneNode, apps: bytes) -> None:
    body = QR_SAMPLE + b"payer_apps = " + apps
    node.put_rules(4)
    assert changes(node, "qr", QR_SAMPLE).lines
    with pytest.raises(ValueError, match="payer_apps: a node still runs an older release"):
        changes(node, "qr", body)
    node.put_rules()
    assert any(line.startswith("payer_apps") for line in changes(node, "qr", body).lines)


def test_an_age_that_an_older_release_cannot_read_waits_for_all_nodes(node: OneNode) -> None:
    body = b'rate = "28.45"\nage_s_max = 3600'
    with pytest.raises(ValueError, match="age_s_max: a node still runs an older release"):
        changes(node, "rates", body, key="KES/UGX")
    node.put_rules()
    assert "age_s_max: not set -> 3600" in changes(node, "rates", body, key="KES/UGX").lines


@pytest.mark.parametrize(
    ("kind", "before", "body", "line", "is_unusual"),
    [
        ("tiers", TIER, TIER.replace(b"1500", b"2000"), "tier 1, day: 1,500.00 -> 2,000.00", False),
        ("tiers", TIER, TIER.replace(b"1500", b"15"), "tier 1, day: 1,500.00 -> 15.00", True),
        ("tiers", TIER, TIER.replace(b"day = 1500\n", b""), "tier 1, day: 1,500.00 -> no limit", True),
        ("tiers", TIER, TIER + b"week = 9000\n", "tier 1, week: no limit -> 9,000.00", False),
        ("fraud_rules", REFUSED, REFUSED + b"[[lists]]\n" + OVER[10:],
         "254712000009, refuse-list until 2025-01-31: that date has passed, so the entry has no effect", False),
        ("fraud_rules", REFUSED, b"cap_minor = 5", "lists: removes every entry in force (1 in all)", True),
        ("fraud_rules", OVER, b"cap_minor = 5", "cap_minor: 0 -> 5", False),
        ("refused_certificates", EDGE, NODES[: len(NODES) // 2],
         "spiffe://kibubu/edge/edge: a revoked certificate would become valid again", True),
        ("refused_certificates", EDGE, EDGE + NODES,
         "revokes more than one node at once: if the cluster loses its majority, this cannot be undone", True),
        ("fraud_thresholds", b"two_person_above_minor = 5", b"two_person_above_minor = 4",
         "two_person_above_minor: 5 -> 4", False),
        ("two_persons", b'documents = ["tariff"]', b'documents = ["tariff", "tiers"]',
         "documents: ['tariff'] -> ['tariff', 'tiers']", False),
    ],
)  # fmt: skip
def test_what_changes_and_what_looks_like_a_slip(
    node: OneNode, kind: str, before: bytes, body: bytes, line: str, is_unusual: bool
) -> None:
    found = changes(node, kind, body, before=before)
    assert line in found.lines
    assert found.unusual == ([line] if is_unusual else [])


def test_the_first_fraud_rules_end_those_of_the_configuration(node: OneNode) -> None:
    assert changes(node, "fraud_rules", b"cap_minor = 5", configured=REFUSED).unusual


def test_who_is_named_must_be_there(node: OneNode) -> None:
    node.people()
    body = b'bearer = "customer"'
    assert len(changes(node, "biller", body, key="KES/paybill/888880").lines) == 1
    assert "there is no paybill 1 in KES yet" in changes(node, "biller", body, key="KES/paybill/1").lines[-1]
    label = b'label = "fraud"\nsource = "confirmed"'
    assert "no payment has this ID" in changes(node, "fraud_label", label, key="0" * 32).lines[-1]


def test_a_year_that_is_a_slip(node: OneNode) -> None:
    sample = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_bytes()
    node.put_rules()
    for year in (b"2206", b"9999"):
        assert "more than two years ahead" in changes(node, "tariff", sample.replace(b"2023-", year + b"-")).unusual[0]


@pytest.mark.parametrize("year", ["2023", "2206"])
def test_missing_tax_account_is_the_first_unusual_change(node: OneNode, year: str) -> None:
    node.put_rules()
    body = TAXED.replace("2023-", f"{year}-").replace("minutes = 180", "minutes = 60").encode()
    unusual = changes(node, "tariff", body).unusual
    assert unusual[0].startswith("taxes: payments will be refused until system:KES/")
    assert "will be refused" not in unusual[-1]


def test_every_kind_is_looked_at() -> None:
    """The plain comparison is for tables of plain values."""
    plain = {"statements", "reversal_fees", "two_persons", "fraud_thresholds", "allowances", "standing_orders"}
    assert {*DESCRIBERS, *plain} == set(KINDS)


def test_a_document_with_the_clock_of_another_country_is_taken_for_a_slip(node: OneNode) -> None:
    kenya = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_bytes()
    tariff, tier = (body.replace(b'"KES"', b'"NGN"').replace(b"= 404", b"= 566") for body in (kenya, TIER))
    complaint = "utc_offset_minutes: is 180, but the country of NGN has the UTC offset 60"
    assert changes(node, "tariff", tariff).unusual == [complaint]
    assert changes(node, "tiers", tier).unusual == [f"tier 1, {complaint}"]
    assert changes(node, "tiers", TIER.replace(b"KES", b"USD").replace(b"180", b"120")).unusual == []  # of no country
    assert changes(node, "tiers", tier, before=tier) == Changes([f"tier 1, {complaint}"])
    assert changes(node, "tiers", tier.replace(b"180", b"60")) == Changes(["tier 1, utc_offset_minutes: 180 -> 60"])


@pytest.mark.parametrize(("days", "is_slip"), [(2 * 366, False), (2 * 366 + 1, True)])
def test_two_years_ahead_and_a_day_more(node: OneNode, days: int, is_slip: bool) -> None:
    today = datetime.datetime.fromtimestamp(START_NS // 10**9, datetime.timezone(datetime.timedelta(hours=3))).date()
    sample = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_bytes()
    node.put_rules()
    found = changes(node, "tariff", sample.replace(b"2023-07-29", str(today + datetime.timedelta(days)).encode()))
    assert any("more than two years ahead" in line for line in found.unusual) == is_slip
