"""Reads the maker-checker proposals for the command and the console."""

from __future__ import annotations

from collections.abc import Iterator

from kibubu.config.v1 import config_pb2

from kibubu_shared.admin.calls import Caller, all_items


def all_proposals(caller: Caller, *, decided: bool) -> Iterator[config_pb2.Proposal]:
    """Yield the pending proposals, and with `decided` also the last week's other ones. Raises KibubuError."""
    return all_items(caller, config_pb2.ListProposalsRequest(decided=decided), "proposals")
