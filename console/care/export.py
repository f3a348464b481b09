"""This module collects what the console and the SMS outboxes hold about accounts, for a customer's data export.

It reads only notes and SMS outcomes, and never the audit log, fraud cases or compliance tables.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import Any

import sqlalchemy as sa

from console.database.engine import Database
from console.database.tables.care import account_notes
from console.index import tables
from console.monitoring.meters import fetch_all
from ussd_edge.sms.limits import TEXT_LOG_KEPT_S, TEXT_LOG_PLACES_MAX


def export(
    records: Database, index: Database, outboxes: Sequence[str], accounts: Sequence[int], now_ns: int
) -> dict[str, Any]:
    """Return the notes and SMS records of each account, and a list of what could not be read."""
    found, missing = {}, set() if outboxes else {"SMS records, because the console watches no outbox"}
    for account in accounts:
        with index.reading() as db:
            receipts = _receipts(db, account, now_ns - TEXT_LOG_KEPT_S * 10**9)
        messages = {}
        for answer in _answers(outboxes, sorted({place for place, _ in receipts})):
            if answer is None:
                missing.add("the SMS records of an outbox that did not respond")
            for text_id, outcome, time_ns in json.loads(answer or b"[]"):
                position, offset, party = text_id.split(".")
                receipt = receipts.get((tables.place_of(int(position), int(offset)), party))
                if receipt is not None and (text_id not in messages or outcome == "sent"):
                    messages[text_id] = {"time_ns": time_ns, "receipt": receipt, "outcome": outcome}
        found[account] = {"notes": _notes(records, account), "sms_messages": list(messages.values())[::-1]}
    return {"accounts": found, "missing": sorted(missing)}


def _notes(records: Database, account: int) -> list[dict[str, Any]]:
    """Return the account's notes and complaints, newest first and without the names of their authors."""
    c = account_notes.c
    query = sa.select(c.time_ns, c.status, c.text, c.resolution, c.resolved_ns.label("resolve_time_ns"))
    with records.reading() as db:
        return [dict(row) for row in db.execute(query.where(c.account == account).order_by(c.number.desc())).mappings()]


def _receipts(db: sa.Connection, account: int, since_ns: int) -> dict[tuple[int, str], str]:
    """Return the receipts of the account's recent payments, by the place and the party of each possible SMS."""
    c, receipts = tables.payments.c, dict[tuple[int, str], str]()
    for party in ("payer", "payee"):
        is_recent = (c.time_ns >= since_ns) | (c.end_ns >= since_ns)
        for row in db.execute(sa.select(c.place, c.end_place, c.receipt).where(c[party] == account, is_recent)):
            receipts |= {(place, party): row.receipt for place in (row.place, row.end_place) if place}
    return receipts


def _answers(outboxes: Sequence[str], places: Sequence[int]) -> Iterator[bytes | None]:
    for first in range(0, len(places), TEXT_LOG_PLACES_MAX):
        events = map(tables.position_and_offset, places[first : first + TEXT_LOG_PLACES_MAX])
        answers = fetch_all(outboxes, "/texts?" + "&".join(f"event={position}.{offset}" for position, offset in events))
        yield from (answer if answer and answer.startswith(b"[") else None for answer in answers)
