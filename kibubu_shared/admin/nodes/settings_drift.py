"""Finds settings that differ between nodes although they must agree, since a new leader would decide differently."""

from __future__ import annotations

from collections.abc import Mapping

from kibubu.admin.v1 import admin_pb2


def setting_lines(found: Mapping[str, admin_pb2.GetStatusResponse | None]) -> list[str]:
    """Return one line for each setting that differs, naming the nodes, for `kibubu status`."""
    return differences({node_id: status.settings for node_id, status in found.items() if status is not None})


def differences(digests_of: Mapping[str, Mapping[str, str]]) -> list[str]:
    """Compare each node's digests of its settings. A node that lacks a setting runs an older release and is ignored."""
    lines = []
    for name in sorted({name for settings in digests_of.values() for name in settings}):
        groups: dict[str, list[str]] = {}
        for node_id, settings in digests_of.items():
            if name in settings:
                groups.setdefault(settings[name], []).append(node_id)
        if len(groups) > 1:
            most, *others = sorted(groups.values(), key=len, reverse=True)
            odd = " and ".join(", ".join(one) for one in others)
            lines.append(
                f"setting {name} differs between {odd} and {', '.join(most)}: it must be the same on all nodes"
            )
    return lines
