"""What a node's configuration file may hold: every setting with its rule, its meaning and its default."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

from msgspec import Meta, field

from kibubu_process.config import Table
from kibubu_process.settings import FilePath, Log, TlsPaths, Traces, between, host_and_port, one_of
from node.consensus.seams import ConsensusConfig
from node.ledger.scoring import SCORED_CODES_MAX
from node.ledger.statuses import TransferCode
from node.service.fraud.rules import LISTED_MAX, NO_LISTS
from node.service.rpc.edge_limits import EdgeLimits
from node.storage.disk.room import MAP_GIB_DEFAULT

AIRTIME_PROVIDERS = ("instant", "simulated")


def _up_to(high: int) -> Meta:
    return Meta(ge=0, le=high, title=f"0 to {high:,}")


_AddressOrEmpty = Annotated[str, Meta(title="host:port", extra={"check": lambda text: text and host_and_port(text)})]
_Percent = Meta(ge=5, le=100, title="5 to 100")
_Count = Annotated[int, Meta(ge=0, title="a whole number from 0")]
_Limit = Annotated[float, _up_to(10**12)]
_Number = Annotated[float, Meta(ge=0, title="a number from 0")]
_EDGE = EdgeLimits()
_RAFT = ConsensusConfig(node_id="", cluster_id="")


class _Lenient(Table, frozen=True):
    is_lenient = True


class NodeListen(Table, frozen=True):
    api: Annotated[_AddressOrEmpty, "for edges, commands and programs"]
    peer: Annotated[_AddressOrEmpty, "for the other nodes"]
    metrics: Annotated[_AddressOrEmpty, "for Prometheus"]


class Pin(Table, frozen=True):
    key_file: Annotated[FilePath, "32 random bytes, mode 0400, the same on all nodes; without it no PIN is right"]


class Peer(Table, frozen=True):
    node_id: Annotated[str, "the other node's name"]
    peer_address: Annotated[str, "where its `listen.peer` is reached"]
    api_address: Annotated[str, "where its `listen.api` is reached"]


class Rules(Table, frozen=True, forbid_unknown_fields=True):
    pin_cool_down_h: Annotated[_Count, "how long a new PIN's payments are asked or held"] = NO_LISTS.pin_cool_down_h
    pin_cool_down_from_minor: Annotated[_Count, "smaller amounts pass meanwhile"] = NO_LISTS.pin_cool_down_from_minor
    sim_cool_down_h: Annotated[_Count, "how long after a SIM swap payments are refused"] = NO_LISTS.sim_cool_down_h
    sim_cool_down_from_minor: Annotated[_Count, "smaller amounts pass meanwhile"] = NO_LISTS.sim_cool_down_from_minor
    cap_minor: Annotated[_Count, "amounts from this are always held; 0 = no cap"] = NO_LISTS.cap_minor
    lists: Annotated[
        list[Any],
        Meta(max_length=LISTED_MAX, title=f"a list of at most {LISTED_MAX} entries"),
        'phones to allow, hold or refuse, each as `{msisdn = "254712000001", verdict = "hold", until = 2026-12-31}`',
    ] = field(default_factory=list)


class Fraud(_Lenient, frozen=True):
    address: Annotated[_AddressOrEmpty, "of the sidecar; without it nothing is scored"] = ""
    deadline_ms: Annotated[int, "for the sidecar's answer"] = 50
    unscored_allow_max_minor: Annotated[int, "payments up to this pass when the sidecar does not answer"] = 100_000
    score_transfers: Annotated[bool, "score raw transfers of customers' accounts, too"] = False
    scored_codes: Annotated[
        tuple[Annotated[int, between(1, 0xFFFF)], ...],
        Meta(min_length=1, max_length=SCORED_CODES_MAX, title=f"1 to {SCORED_CODES_MAX} transfer codes"),
        "which raw transfers are scored then",
    ] = (int(TransferCode.PRINCIPAL), int(TransferCode.AIRTIME))
    rules: Annotated[Rules, "in force until the ledger has a document `fraud_rules`"] = Rules()


class Tariff(_Lenient, frozen=True):
    file: Annotated[str, Meta(title="a path"), "prices of a currency that has no document yet; else the samples"] = ""


class Airtime(_Lenient, frozen=True):
    provider: Annotated[str, one_of(AIRTIME_PROVIDERS), "who delivers airtime; instant = the operator sells it"] = (
        "instant"
    )


class Vouchers(_Lenient, frozen=True):
    needs_number: Annotated[bool, "an agent must give the receiver's phone number to pay a voucher out"] = False


class Ledger(_Lenient, frozen=True):
    map_gib: Annotated[int, "limits the ledger's file; with the default, the disk is the limit"] = MAP_GIB_DEFAULT
    checkpoint_interval_s: Annotated[
        float, "how often the ledger's file is written; five times as often under load"
    ] = 5.0


class Storage(_Lenient, frozen=True):
    reserve_mib: Annotated[int, "with less free on the disk, the node takes no new work"] = 512
    scrub_mib_per_s: Annotated[float, _up_to(100_000), "how fast stored data is read and checked; 0 = never"] = 8.0
    scrub_pass_s_min: Annotated[float, _up_to(31_536_000), "from the start of one such pass to the next"] = 3_600.0
    archive_after_days: Annotated[int, _up_to(36_500), "older history moves into Parquet files; 0 = never"] = 0
    rows_in_memory_percent: Annotated[int, _Percent, "of the accounts, or a million; 100 = all stay"] = 20


class EdgeAllowance(Table, frozen=True, forbid_unknown_fields=True):
    window_s: Annotated[_Limit, "the window's length"] = _EDGE.window_s
    wrong_pins: Annotated[_Limit, "wrong PINs that it may send"] = _EDGE.wrong_pins
    wrong_pins_per_pin: Annotated[_Limit, "so many more for each phone whose PIN was right"] = _EDGE.wrong_pins_per_pin
    locked: Annotated[_Limit, "accounts that its wrong PINs may lock"] = _EDGE.locked
    locked_per_pin: Annotated[_Limit, "so many more for each phone whose PIN was right"] = _EDGE.locked_per_pin
    phones: Annotated[_Limit, "different phones that it may ask about"] = _EDGE.phones
    phones_per_pin: Annotated[_Limit, "so many more for each phone whose PIN was right"] = _EDGE.phones_per_pin
    tries_at_once: Annotated[_Limit, "PINs being checked at once; one more for each such phone"] = _EDGE.tries_at_once


class Raft(Table, frozen=True, forbid_unknown_fields=True):
    tls_server_name: Annotated[str, "the name in peers' certificates; empty = that of the role"] = _RAFT.tls_server_name
    heartbeat_s: Annotated[_Number, "between a leader's signs of life"] = _RAFT.heartbeat_s
    election_timeout_min_s: Annotated[_Number, "least silence before an election"] = _RAFT.election_timeout_min_s
    election_timeout_max_s: Annotated[_Number, "most silence before an election"] = _RAFT.election_timeout_max_s
    quorum_timeout_s: Annotated[_Number, "a leader without a majority for so long steps down"] = _RAFT.quorum_timeout_s
    unknown_after_s: Annotated[_Number, "a deposed leader's wait for sure outcomes"] = _RAFT.unknown_after_s
    queue_length_max: Annotated[_Count, "proposals without an outcome"] = _RAFT.queue_length_max
    queue_bytes_max: Annotated[_Number, "their size"] = _RAFT.queue_bytes_max
    window_bytes: Annotated[_Count, "sent to a peer and not yet acknowledged"] = _RAFT.window_bytes
    batch_bytes: Annotated[_Count, "of one message; a larger entry travels alone"] = _RAFT.batch_bytes
    batch_entries_max: Annotated[_Count, "of one message"] = _RAFT.batch_entries_max
    send_queue_bytes_max: Annotated[_Number, "waiting to be sent to one peer"] = _RAFT.send_queue_bytes_max
    apply_bytes_max: Annotated[_Count, "applied between two heartbeats"] = _RAFT.apply_bytes_max
    log_bytes_max: Annotated[_Number, "with a larger log, no new work is taken"] = _RAFT.log_bytes_max
    log_trailing_entries: Annotated[_Count, "kept behind the checkpoint"] = _RAFT.log_trailing_entries
    log_trailing_bytes_max: Annotated[_Count, "their size"] = _RAFT.log_trailing_bytes_max
    compact_every_s: Annotated[_Number, "how often the log is shortened"] = _RAFT.compact_every_s
    compact_entries_min: Annotated[_Count, "fewer are not worth removing"] = _RAFT.compact_entries_min
    log_kept_bytes_max: Annotated[_Number, "kept for a node that is away"] = _RAFT.log_kept_bytes_max
    snapshot_chunk_bytes: Annotated[_Count, "of one message"] = _RAFT.snapshot_chunk_bytes
    snapshot_window_bytes: Annotated[_Count, "requested and not yet received"] = _RAFT.snapshot_window_bytes
    snapshot_bytes_per_s: Annotated[_Number, "so that payments go on beside a transfer"] = _RAFT.snapshot_bytes_per_s
    snapshot_stalled_s: Annotated[_Number, "without a byte for so long: request again"] = _RAFT.snapshot_stalled_s
    tick_s: Annotated[_Number, "between two rounds of housekeeping"] = _RAFT.tick_s


class NodeFile(Table, frozen=True):
    node_id: Annotated[str, "this node's name"]
    cluster_id: Annotated[str, "the same on all nodes, for ever"]
    data_dir: Annotated[Path, "the folder of the log and the ledger"]
    listen: NodeListen
    tls: TlsPaths
    pin: Pin
    peers: Annotated[
        tuple[Peer, ...], Meta(title="a list of tables"), "one for each other node: one, three or five nodes in all"
    ] = ()
    fraud: Fraud = Fraud()
    tariff: Tariff = Tariff()
    airtime: Airtime = Airtime()
    vouchers: Vouchers = Vouchers()
    ledger: Ledger = Ledger()
    storage: Storage = Storage()
    edge_limits: Annotated[EdgeAllowance, "what one edge's certificate may do in a window of time"] = EdgeAllowance()
    raft: Annotated[Raft, "times and sizes of the agreement; the defaults fit machines in one country"] = Raft()
    log: Log = Log()
    traces: Traces = Traces()
