"""Declares a node's configuration file: every setting with its validation rule, its meaning and its default."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

from msgspec import Meta, field

from kibubu_shared.process.config import Table
from kibubu_shared.process.hsm import HsmSettings
from kibubu_shared.process.settings import (
    FilePath,
    Log,
    OperatorTable,
    OptionalPath,
    TlsPaths,
    Traces,
    between,
    host_and_port,
    one_of,
)
from node.consensus.interfaces import ConsensusConfig
from node.ledger.scoring import SCORED_CODES_MAX
from node.ledger.statuses import TransferCode
from node.service.fraud.rules import LISTED_MAX, NO_LISTS, DefaultAmount
from node.service.rpc.edge_limits import EdgeLimits
from node.storage.disk.free_space import MAP_GIB_DEFAULT

AIRTIME_PROVIDERS = ("instant", "simulated", "connectors")


def _up_to(high: int) -> Meta:
    return Meta(ge=0, le=high, title=f"0 to {high:,}")


_AddressOrEmpty = Annotated[str, Meta(title="host:port", extra={"check": lambda text: text and host_and_port(text)})]
_Percent = Meta(ge=5, le=100, title="5 to 100")
_Count = Annotated[int, Meta(ge=0, title="a whole number from 0")]
_Number = Annotated[float, Meta(ge=0, title="a number from 0")]
_RAFT = ConsensusConfig(node_id="", cluster_id="")


class _Lenient(Table, frozen=True):
    is_lenient = True


class NodeListen(Table, frozen=True):
    api: Annotated[_AddressOrEmpty, "The gRPC address for edges, the command line and other clients."]
    peer: Annotated[_AddressOrEmpty, "The gRPC address for Raft traffic from the other nodes."]
    metrics: Annotated[_AddressOrEmpty, "The address that serves Prometheus metrics."]


class Pin(Table, frozen=True):
    key_file: Annotated[
        FilePath, "The PIN key: 32 random bytes, mode 0400, the same on all nodes. PINs cannot be verified without it."
    ]


class Peer(Table, frozen=True):
    node_id: Annotated[str, "The other node's name."]
    peer_address: Annotated[str, "The address at which its `listen.peer` is reachable."]
    api_address: Annotated[str, "The address at which its `listen.api` is reachable."]


class Rules(Table, frozen=True, forbid_unknown_fields=True):
    pin_cool_down_h: Annotated[_Count, "For how many hours after a PIN change payments are challenged or held."] = (
        NO_LISTS.pin_cool_down_h
    )
    pin_cool_down_from_minor: Annotated[
        _Count, "Payments below this amount are exempt from the PIN cool-down. The default is scaled from KES."
    ] = NO_LISTS.pin_cool_down_from_minor
    sim_cool_down_h: Annotated[_Count, "For how many hours after a SIM swap payments are refused."] = (
        NO_LISTS.sim_cool_down_h
    )
    sim_cool_down_from_minor: Annotated[
        _Count, "Payments below this amount are exempt from the SIM swap cool-down. The default is scaled from KES."
    ] = NO_LISTS.sim_cool_down_from_minor
    cap_minor: Annotated[_Count, "Payments of at least this amount are always held. 0 disables the cap."] = (
        NO_LISTS.cap_minor
    )
    lists: Annotated[
        list[Any],
        Meta(max_length=LISTED_MAX, title=f"a list of at most {LISTED_MAX} entries"),
        'Phone numbers whose payments are always allowed, held or refused. Write each as `{msisdn = "254712000001",'
        ' verdict = "hold", until = 2026-12-31}`.',
    ] = field(default_factory=list)


class Fraud(_Lenient, frozen=True):
    address: Annotated[_AddressOrEmpty, "The fraud sidecar's address. Without it, payments are not scored."] = ""
    deadline_ms: Annotated[int, "How long to wait for the sidecar's score."] = 50
    unscored_allow_max_minor: Annotated[
        int, "If the sidecar does not respond, payments up to this amount pass. The default is scaled from KES."
    ] = DefaultAmount(100_000)
    score_transfers: Annotated[bool, "Also score raw transfers from customers' accounts."] = False
    scored_codes: Annotated[
        tuple[Annotated[int, between(1, 0xFFFF)], ...],
        Meta(min_length=1, max_length=SCORED_CODES_MAX, title=f"1 to {SCORED_CODES_MAX} transfer codes"),
        "The transfer codes that `score_transfers` applies to.",
    ] = (int(TransferCode.PRINCIPAL), int(TransferCode.AIRTIME))
    rules: Annotated[Rules, "The fraud rules that apply until the ledger has a `fraud_rules` document."] = Rules()


class Tariff(_Lenient, frozen=True):
    file: Annotated[
        str,
        Meta(title="a path"),
        "The tariff for a currency that has no tariff document yet. The default is the sample tariffs.",
    ] = ""


class Airtime(_Lenient, frozen=True):
    provider: Annotated[
        str,
        one_of(AIRTIME_PROVIDERS),
        "Who delivers airtime. `instant` only moves the money and delivers nothing, `simulated` is for development, "
        "and `connectors` sends each purchase to a partner.",
    ] = "instant"


class Vouchers(_Lenient, frozen=True):
    needs_number: Annotated[bool, "Require an agent to enter the recipient's phone number to pay out a voucher."] = (
        False
    )


class Ledger(_Lenient, frozen=True):
    map_gib: Annotated[int, "The maximum size of the ledger file. With the default value, only the disk limits it."] = (
        MAP_GIB_DEFAULT
    )
    checkpoint_interval_s: Annotated[
        float, "The time between checkpoints. Under load, they are five times as frequent."
    ] = 5.0


class Storage(_Lenient, frozen=True):
    reserve_mib: Annotated[int, "The node refuses new work when less disk space than this is free."] = 512
    scrub_mib_per_s: Annotated[
        float, _up_to(100_000), "The read rate of the background integrity scan. 0 disables the scan."
    ] = 8.0
    scrub_pass_s_min: Annotated[
        float, _up_to(31_536_000), "The minimum time between the starts of two integrity scans."
    ] = 3_600.0
    archive_after_days: Annotated[
        int, _up_to(36_500), "History older than this moves to the Parquet archive. 0 disables archiving."
    ] = 0
    rows_in_memory_percent: Annotated[
        int,
        _Percent,
        "The share of account rows that may stay in memory, but at least a million rows. 100 keeps all rows.",
    ] = 20


class Raft(Table, frozen=True, forbid_unknown_fields=True):
    tls_server_name: Annotated[
        str, "The name required in peers' certificates. The default is the node role's name."
    ] = _RAFT.tls_server_name
    heartbeat_s: Annotated[_Number, "The time between the leader's heartbeats."] = _RAFT.heartbeat_s
    election_timeout_min_s: Annotated[_Number, "The lower bound of the election timeout."] = (
        _RAFT.election_timeout_min_s
    )
    election_timeout_max_s: Annotated[_Number, "The upper bound of the election timeout."] = (
        _RAFT.election_timeout_max_s
    )
    quorum_timeout_s: Annotated[_Number, "A leader steps down after this long without a majority."] = (
        _RAFT.quorum_timeout_s
    )
    unknown_after_s: Annotated[
        _Number, "How long a deposed leader waits for definite outcomes before it reports them as unknown."
    ] = _RAFT.unknown_after_s
    queue_length_max: Annotated[_Count, "The maximum number of proposals in flight."] = _RAFT.queue_length_max
    queue_bytes_max: Annotated[_Number, "The maximum total size of proposals in flight."] = _RAFT.queue_bytes_max
    window_bytes: Annotated[_Count, "The maximum unacknowledged data for one peer."] = _RAFT.window_bytes
    batch_bytes: Annotated[_Count, "The maximum size of one message. A larger entry is sent alone."] = _RAFT.batch_bytes
    batch_entries_max: Annotated[_Count, "The maximum number of entries in one message."] = _RAFT.batch_entries_max
    send_queue_bytes_max: Annotated[_Number, "The maximum data queued for one peer."] = _RAFT.send_queue_bytes_max
    apply_bytes_max: Annotated[_Count, "The maximum data applied between two heartbeats."] = _RAFT.apply_bytes_max
    log_bytes_max: Annotated[_Number, "The node refuses new work when the log is larger than this."] = (
        _RAFT.log_bytes_max
    )
    log_trailing_entries: Annotated[_Count, "How many entries from before the last checkpoint are kept."] = (
        _RAFT.log_trailing_entries
    )
    log_trailing_bytes_max: Annotated[_Count, "The maximum size of those kept entries."] = _RAFT.log_trailing_bytes_max
    compact_every_s: Annotated[_Number, "The time between log compactions."] = _RAFT.compact_every_s
    compact_entries_min: Annotated[_Count, "Compaction waits until it can remove this many entries."] = (
        _RAFT.compact_entries_min
    )
    log_kept_bytes_max: Annotated[_Number, "How much of the log is retained for a node that is down."] = (
        _RAFT.log_kept_bytes_max
    )
    snapshot_chunk_bytes: Annotated[_Count, "The size of one snapshot message."] = _RAFT.snapshot_chunk_bytes
    snapshot_window_bytes: Annotated[_Count, "The maximum snapshot data that is requested but not yet received."] = (
        _RAFT.snapshot_window_bytes
    )
    snapshot_bytes_per_s: Annotated[_Number, "The rate limit for snapshots, which leaves capacity for payments."] = (
        _RAFT.snapshot_bytes_per_s
    )
    snapshot_stalled_s: Annotated[_Number, "Snapshot data is requested again if none arrives for this long."] = (
        _RAFT.snapshot_stalled_s
    )
    tick_s: Annotated[_Number, "The time between housekeeping rounds."] = _RAFT.tick_s


class NodeFile(Table, frozen=True):
    node_id: Annotated[str, "This node's name."]
    cluster_id: Annotated[str, "The cluster's name. It is the same on all nodes and can never change."]
    data_dir: Annotated[Path, "The folder for the log and the ledger."]
    listen: NodeListen
    tls: TlsPaths
    pin: Pin
    master_key_file: Annotated[
        OptionalPath,
        "The master key, which protects personal data: 32 random bytes, mode 0400, the same on all nodes. "
        "The cluster starts to encrypt once every node has it. From then on, no node starts without it.",
    ] = None
    hsm: Annotated[
        HsmSettings | None, "The hardware security module that unwraps the key files. Only wrapped files need it."
    ] = None
    peers: Annotated[
        tuple[Peer, ...],
        Meta(title="a list of tables"),
        "One table for each other node. A cluster has one, three or five nodes.",
    ] = ()
    fraud: Fraud = Fraud()
    tariff: Tariff = Tariff()
    airtime: Airtime = Airtime()
    vouchers: Vouchers = Vouchers()
    ledger: Ledger = Ledger()
    storage: Storage = Storage()
    edge_limits: Annotated[
        EdgeLimits, "Limits for each edge certificate in a time window, against a stolen certificate."
    ] = EdgeLimits()
    raft: Annotated[Raft, "Timeouts and sizes for Raft. The defaults suit machines within one country."] = Raft()
    log: Log = Log()
    traces: Traces = Traces()
    operator: OperatorTable = OperatorTable()
