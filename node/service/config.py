"""Loads a node's configuration at start-up. `config_file` declares the format of the file."""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from msgspec.structs import asdict

from kibubu_shared.process.config import ConfigError, reading
from kibubu_shared.process.hsm import HsmSettings
from kibubu_shared.process.settings import TlsPaths
from node.service.config_file import Airtime, Fraud, Ledger, NodeFile, Peer, Rules, Storage
from node.service.fraud.rules import NO_LISTS, FraudRules, RulesError, rules_from
from node.service.rpc.edge_limits import EdgeLimits
from node.storage.erasure_list import ERASURES

_AIRTIME, _FRAUD, _LEDGER, _STORAGE = Airtime(), Fraud(), Ledger(), Storage()  # the default values


@dataclass(frozen=True, slots=True)
class NodeConfig:
    node_id: str
    cluster_id: str
    data_dir: Path
    api_address: str
    peer_address: str
    metrics_address: str
    peers: tuple[Peer, ...]  # excluding this node
    tls: TlsPaths
    pin_key_file: Path
    tariff_path: Path | None
    master_key_file: Path | None = None
    hsm: HsmSettings | None = None
    airtime_provider: str = _AIRTIME.provider
    voucher_needs_number: bool = False
    fraud_address: str = ""
    fraud_deadline_ms: int = _FRAUD.deadline_ms
    unscored_allow_max_minor: int = _FRAUD.unscored_allow_max_minor
    fraud_rules: FraudRules = NO_LISTS
    scored_codes: tuple[int, ...] = ()  # the codes of raw transfers that are scored for fraud; empty to score none
    map_gib: int = _LEDGER.map_gib
    checkpoint_interval_s: float = _LEDGER.checkpoint_interval_s
    reserve_mib: int = _STORAGE.reserve_mib
    scrub_mib_per_s: float = _STORAGE.scrub_mib_per_s
    scrub_pass_s_min: float = _STORAGE.scrub_pass_s_min
    archive_after_days: int = _STORAGE.archive_after_days
    rows_in_memory_percent: int = _STORAGE.rows_in_memory_percent
    edge_limits: EdgeLimits = field(default_factory=EdgeLimits)
    raft: dict[str, Any] = field(default_factory=dict)

    def api_address_of(self, node_id: str) -> str:
        """Return a node's API address, or "" if it is unknown.

        A node that listens on all interfaces cannot determine the address at which clients reach it.
        """
        if node_id == self.node_id:
            return "" if self.api_address.startswith(("0.0.0.0:", "[::]:")) else self.api_address
        return next((peer.api_address for peer in self.peers if peer.node_id == node_id), "")


def load_config(path: Path) -> NodeConfig:
    """Read and validate a node's configuration file. Raise ConfigError if it is invalid."""
    with reading(path, NodeFile) as file:
        file.operator.apply()
        _check_members(file)
        return NodeConfig(
            node_id=file.node_id,
            cluster_id=file.cluster_id,
            data_dir=file.data_dir,
            api_address=file.listen.api,
            peer_address=file.listen.peer,
            metrics_address=file.listen.metrics,
            peers=file.peers,
            tls=file.tls,
            pin_key_file=file.pin.key_file,
            tariff_path=path.parent / file.tariff.file if file.tariff.file else None,
            master_key_file=file.master_key_file,
            hsm=file.hsm,
            airtime_provider=file.airtime.provider,
            voucher_needs_number=file.vouchers.needs_number,
            fraud_address=file.fraud.address,
            fraud_deadline_ms=file.fraud.deadline_ms,
            unscored_allow_max_minor=file.fraud.unscored_allow_max_minor,
            fraud_rules=_fraud_rules(file.fraud.rules),
            scored_codes=file.fraud.scored_codes if file.fraud.score_transfers else (),
            edge_limits=file.edge_limits,
            raft=asdict(file.raft),
            **asdict(file.ledger),
            **asdict(file.storage),
        )


def erasure_lists(config: NodeConfig) -> list[Path]:
    """Return the files in which a node lists erasures.

    One is in the data folder. Another is beside the master key if the node may write there, so that it outlives the
    data folder and is copied with the key.
    """
    folders = [config.data_dir]
    if config.master_key_file is not None:
        beside = config.master_key_file.parent
        folders += [beside] if os.access(beside, os.W_OK) or (beside / ERASURES).exists() else []
    return [folder / ERASURES for folder in dict.fromkeys(folders)]


def _check_members(file: NodeFile) -> None:
    members = {file.node_id}
    for number, peer in enumerate(file.peers):
        if peer.node_id in members:
            raise ConfigError(f"peers[{number}].node_id: {peer.node_id!r} is listed twice")
        members.add(peer.node_id)
    if len(members) not in (1, 3, 5):
        raise ConfigError(f"peers: a cluster must have 1, 3 or 5 nodes, not {len(members)}")


def _fraud_rules(rules: Rules) -> FraudRules:
    """Parse the file's fraud rules with the parser of the rules that are stored in the ledger."""
    try:
        return rules_from(asdict(rules))
    except RulesError as error:
        raise ConfigError(str(error)) from error
