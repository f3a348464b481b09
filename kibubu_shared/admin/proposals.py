"""Reads the maker-checker proposals for the command and the console."""

from __future__ import annotations

from collections.abc import Iterator

from kibubu.config.v1 import config_pb2

from kibubu_shared.admin.calls import Caller, ask_leader


def all_proposals(caller: Caller, *, decided: bool) -> Iterator[config_pb2.Proposal]:
    """Yield the pending proposals, and with `decided` also the last week's other ones. Raises KibubuError."""
    request = config_pb2.ListProposalsRequest(decided=decided)
    while True:
        page = ask_leader(caller, request)
        yield from page.proposals
        if not page.next_page_token:
            return
        request.page_token = page.next_page_token
