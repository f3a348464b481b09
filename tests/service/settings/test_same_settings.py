"""Which settings must be the same on all nodes, and that a difference is told by name."""

from __future__ import annotations

from dataclasses import fields, replace
from pathlib import Path

from prometheus_client import CollectorRegistry

from node.consensus.handshake import PeerSettings
from node.payments.tariffs import DatedTariffs, tariff_of
from node.products.remittances.product import RateAges
from node.service.config import NodeConfig, TlsPaths
from node.setting_digests import SAME, SettingsCollector, settings_of
from node.storage.tariff_files import SAMPLE_FOLDER, load_tariffs
from tests.service.one_node import START_NS, OneNode
from tests.service.taxed import TAXED

NOWHERE = Path("none")
CONFIG = NodeConfig(
    "n1", "c", NOWHERE, "", "", "", (), TlsPaths(NOWHERE, NOWHERE, NOWHERE), pin_key_file=NOWHERE, tariff_path=None
)
# Compared in another way, by the journal and the certificates, or each node's own.
OWN = {
    "node_id", "cluster_id", "data_dir", "api_address", "peer_address", "metrics_address", "peers", "tls", "raft",
    "fraud_deadline_ms", "map_gib", "checkpoint_interval_s", "reserve_mib", "scrub_mib_per_s", "scrub_pass_s_min",
    "rows_in_memory_percent",
    "archive_after_days", "hsm",
}  # fmt: skip


def test_every_setting_is_compared_or_a_nodes_own() -> None:
    by_content = {"pin_key_file", "master_key_file", "tariff_path", "fraud_address"}
    assert {one.name for one in fields(NodeConfig)} == OWN | set(SAME) | by_content


def test_what_decides_otherwise_has_another_digest() -> None:
    sample = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_bytes()
    dearer = DatedTariffs.of([tariff_of(sample.replace(b"[101, 500, 7]", b"[101, 500, 8]"), "x")])
    same = DatedTariffs.of([tariff_of(sample + b"# a comment", "another name")])
    before = settings_of(CONFIG, load_tariffs(), "aa")
    assert settings_of(replace(CONFIG, node_id="n2", reserve_mib=1), same, "aa") == before
    for name, now in {
        "tariff.file": settings_of(CONFIG, dearer, "aa"),
        "pin.key_file": settings_of(CONFIG, load_tariffs(), "ab"),
        "fraud.address": settings_of(replace(CONFIG, fraud_address="h:1"), load_tariffs(), "aa"),
        "fraud.unscored_allow_max_minor": settings_of(
            replace(CONFIG, unscored_allow_max_minor=1), load_tariffs(), "aa"
        ),
    }.items():
        assert {one for one in before if before[one] != now[one]} == {name}


def test_an_amount_that_only_looks_like_its_scaled_default_has_another_digest() -> None:
    before = settings_of(CONFIG, load_tariffs(), "aa")
    rules = replace(CONFIG.fraud_rules, sim_cool_down_from_minor=100_000)
    for config in (replace(CONFIG, unscored_allow_max_minor=100_000), replace(CONFIG, fraud_rules=rules)):
        now = settings_of(config, load_tariffs(), "aa")
        assert {one for one in before if before[one] != now[one]} == {"fraud"}


def test_only_a_released_country_can_be_named_on_one_node_at_a_time(as_operator) -> None:
    def digest(**table: str) -> str:
        as_operator(**table)
        return settings_of(CONFIG, load_tariffs(), "aa")["operator"]

    assert digest() == digest(country="GH", brand="Acme")
    assert len({digest(), digest(country="SN"), digest(country="CI"), digest(country="CI", time_zone="UTC+01:00")}) == 4


def test_another_tax_rate_has_another_digest() -> None:
    files = [DatedTariffs.of([tariff_of(TAXED.replace("16", rate).encode(), "x")]) for rate in ("16", "16", "18")]
    first, same, other = (settings_of(CONFIG, one, "aa") for one in files)
    assert first == same != other


def test_prometheus_hears_of_differences_and_of_old_rates(node: OneNode) -> None:
    settings, registry = PeerSettings({"tariff.file": "aa", "fraud.rules": "cc"}), CollectorRegistry()
    settings.record("n2", PeerSettings({"tariff.file": "ab", "fraud.rules": "cc"}).metadata)
    settings.record("n3", ())  # of an older release
    registry.register(SettingsCollector(settings))
    node.put_rate("KES/UGX", "28.45")
    registry.register(RateAges(node.store, lambda: START_NS + 90 * 10**9))
    differs = {name: registry.get_sample_value("kibubu_setting_differs", {"setting": name, "peer": "n2"})
               for name in settings.own}  # fmt: skip
    assert differs == {"tariff.file": 1.0, "fraud.rules": 0.0}
    assert registry.get_sample_value("kibubu_setting_differs", {"setting": "tariff.file", "peer": "n3"}) is None
    assert 80 < (registry.get_sample_value("kibubu_rate_age_seconds", {"pair": "KES/UGX"}) or 0) <= 90
    assert registry.get_sample_value("kibubu_rate_age_max_seconds", {"pair": "KES/UGX"}) is None
    assert not settings.all_have("fraud.rules", ["n2", "n3"])
    assert settings.all_have("fraud.rules", ["n2"])
