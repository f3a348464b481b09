"""Compares what two nodes declare when a link opens: the age of their data, and the settings that must be equal.

A node with data from before a restore cannot rejoin the cluster. Both ends of a peer link send their generation
(node/ledger/generation.py) and the time of their last entry as metadata. When two generations meet, the node with the
older one stops. The restored node never stops, because it holds the data that the operators chose to continue with.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime

from node.ledger.generation import Generation, parse_generation

_GENERATION, _ENDS = "kibubu-generation", "kibubu-log-ends"
Metadata = Iterable[tuple[str, str | bytes]]

SETTINGS_KEY = "kibubu-settings"
OPERATOR_SETTING = "operator"  # Nodes that differ in this setting refuse each other's links.


@dataclass(frozen=True, slots=True)
class DataAge:
    generation: Generation = field(default_factory=Generation)
    ends_at_s: int = 0  # the time of the last entry; 0 if unknown
    knows_generations: bool = True  # False if the peer's release predates generations

    def metadata(self) -> tuple[tuple[str, str], ...]:
        return (_GENERATION, str(self.generation)), (_ENDS, str(self.ends_at_s))

    def __str__(self) -> str:
        if not self.ends_at_s:
            return "ends at an unknown time"
        return f"ends at {datetime.fromtimestamp(self.ends_at_s, UTC):%Y-%m-%d %H:%M:%S} UTC"


def age_in(metadata: Metadata | None) -> DataAge:
    values = {key: str(value) for key, value in metadata or ()}
    ends_at = values.get(_ENDS, "")
    try:
        generation = parse_generation(values.get(_GENERATION, ""))
    except ValueError:
        generation = Generation()
    return DataAge(generation, int(ends_at) if ends_at.isdigit() else 0, knows_generations=_GENERATION in values)


def must_stop(peer: str, theirs: DataAge, mine: DataAge) -> str:
    """Return why a voting peer must stop because its data predates a restore, or "" if it may continue."""
    restored = mine.generation
    if theirs.generation >= restored:
        return ""
    return (
        f"this cluster was restored from a backup on {restored.time}, but the log of {peer} is from "
        f"before the restore: it {theirs}. Move its data folder away, and {peer} rejoins as an empty "
        "node. Or, while no majority is running, restore the same backup there with --generation "
        f"{restored}"
    )


def must_wait(peer: str, theirs: DataAge, mine: DataAge, *, joins: bool) -> str:
    """Return why a peer with valid data is refused for now, or "" if it is accepted.

    `joins` means that this node has no vote and will adopt the other nodes' data.
    """
    if theirs.generation > mine.generation and not joins:
        return (
            f"this node's data is from before the restore of {theirs.generation.time}, and {peer} has the restored data"
        )
    if not theirs.knows_generations and mine.generation != Generation():
        return (
            f"{peer} runs a release that does not support a restored ledger: install the release that the "
            "other nodes run"
        )
    return ""


class PeerSettings:
    """The setting digests of this node and its peers. It is thread-safe, because a peer's are replaced as a whole.

    Each node sends a digest of every setting that must be the same on all nodes, in the metadata of its links. Older
    releases send none, and are not counted as different.
    """

    def __init__(self, own: Mapping[str, str] | None = None) -> None:
        """Store this node's digests by setting name. Names and digests must contain no comma or equals sign."""
        self.own = dict(own or {})
        self._peer_digests: dict[str, dict[str, str]] = {}

    @property
    def metadata(self) -> tuple[tuple[str, str], ...]:
        text = ",".join(f"{name}={digest}" for name, digest in self.own.items())
        return ((SETTINGS_KEY, text),) if text else ()

    def record(self, peer_id: str, metadata: Metadata | None) -> None:
        text = str(dict(metadata or ()).get(SETTINGS_KEY, ""))
        pairs = (one.partition("=") for one in text.split(",") if one)
        self._peer_digests[peer_id] = {name: digest for name, _, digest in pairs}

    def all_have(self, name: str, peers: Iterable[str]) -> bool:
        """Return whether each of the peers has sent the same digest for this setting as this node has."""
        return all(self._peer_digests.get(peer, {}).get(name) == self.own[name] for peer in peers)

    def compared(self) -> dict[tuple[str, str], bool]:
        """Return whether each (setting, peer) differs from this node, for the settings that both nodes know."""
        return {
            (name, peer): digests[name] != digest
            for peer, digests in sorted(self._peer_digests.items())
            for name, digest in self.own.items()
            if name in digests
        }
