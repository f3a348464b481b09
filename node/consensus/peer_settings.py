"""Compares the settings that must be the same on all nodes.

Each node sends a digest of every such setting in the metadata of its links. Older releases send none, and are not
counted as different.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

KEY = "kibubu-settings"
OPERATOR = "operator"  # Nodes that differ in this setting refuse each other's links.


class PeerSettings:
    """The setting digests of this node and its peers. It is thread-safe, because a peer's are replaced as a whole."""

    def __init__(self, own: Mapping[str, str] | None = None) -> None:
        """Store this node's digests by setting name. Names and digests must contain no comma or equals sign."""
        self.own = dict(own or {})
        self._peer_digests: dict[str, dict[str, str]] = {}

    @property
    def metadata(self) -> tuple[tuple[str, str], ...]:
        text = ",".join(f"{name}={digest}" for name, digest in self.own.items())
        return ((KEY, text),) if text else ()

    def record(self, peer_id: str, metadata: Iterable[tuple[str, str | bytes]] | None) -> None:
        text = str(dict(metadata or ()).get(KEY, ""))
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
