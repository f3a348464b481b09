"""Computes digests of the settings that must be the same on all nodes, because each leader uses its own.

Each digest is keyed by the setting's name in the configuration file. `kibubu status` and an alert name those that
differ.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import astuple, replace

from prometheus_client.core import GaugeMetricFamily, Metric

from kibubu_client.country_clock import COUNTRY_CLOCKS
from kibubu_client.operator import current_operator, issuer_of
from kibubu_shared.process.settings import setting_digest
from node.consensus.handshake import OPERATOR_SETTING, PeerSettings
from node.payments.tariffs import DatedTariffs
from node.service.config import NodeConfig
from node.service.config_file import Fraud
from node.service.fraud.rules import NO_LISTS, NUMBERS

PIN_KEY = "pin.key_file"
SAME = {  # fields of NodeConfig, with their names in the configuration file
    "airtime_provider": "airtime.provider",
    "unscored_allow_max_minor": "fraud.unscored_allow_max_minor",
    "fraud_rules": "fraud.rules",
    "scored_codes": "fraud.scored_codes",
    "edge_limits": "edge_limits",
    "voucher_needs_number": "vouchers.needs_number",
}


def settings_of(config: NodeConfig, files: DatedTariffs, pin_key_fingerprint: str) -> dict[str, str]:
    """Return the digest of each shared setting. `files` are the installed tariffs, whose file names are ignored."""
    found = {name: setting_digest(getattr(config, field)) for field, name in SAME.items()}
    found["fraud.address"] = setting_digest(bool(config.fraud_address))  # Each node may have its own sidecar.
    found["fraud"] = setting_digest(_unscaled_defaults(config))
    found["operator.reference_amounts"] = setting_digest(current_operator().reference_amounts)
    tariffs = sorted(files.dated, key=lambda one: (one.ledger, one.version))
    unnamed = [replace(one, name="") for one in tariffs]  # The `repr` of a tariff omits its rates and taxes.
    found["tariff.file"] = setting_digest([astuple(one) if one.newer_field else one for one in unnamed])
    operator = current_operator()
    found["operator.country"] = setting_digest(operator.country)
    # A cluster that needed no [operator] table in release 0.3.0 can add it to one node at a time.
    is_implied = operator.currency in COUNTRY_CLOCKS and operator.country == issuer_of(operator.currency)
    found[OPERATOR_SETTING] = setting_digest(
        is_implied or (operator.country, operator.currency, operator.offset_minutes)
    )
    return found | {PIN_KEY: pin_key_fingerprint}


def _unscaled_defaults(config: NodeConfig) -> list[bool]:
    """Return which fraud amounts are set to their default's number. They have its digest, but are not scaled."""
    pairs = [(getattr(config.fraud_rules, name), getattr(NO_LISTS, name)) for name in NUMBERS]
    pairs.append((config.unscored_allow_max_minor, Fraud().unscored_allow_max_minor))
    return [value == default and type(value) is not type(default) for value, default in pairs]


class SettingsCollector:
    def __init__(self, settings: PeerSettings) -> None:
        self._settings = settings

    def collect(self) -> Iterable[Metric]:
        differs = GaugeMetricFamily(
            "kibubu_setting_differs", "1 if a peer has a different value for this setting", labels=["setting", "peer"]
        )
        for (name, peer), is_different in self._settings.compared().items():
            differs.add_metric([name, peer], float(is_different))
        yield differs
