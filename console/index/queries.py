"""This module contains the queries of the search index.

Payments are returned newest first, with both parties' names.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Sequence
from dataclasses import dataclass

from kibubu.feed.v1 import feed_pb2

from console.index.file import place_of
from console.limits import ROWS_SHOWN_MAX

_PREFIX_LETTERS_MIN = 3
_NAMED = """
SELECT p.*, a.name AS payer_name, a.handle AS payer_handle, b.name AS payee_name, b.handle AS payee_handle
FROM ({}) p LEFT JOIN accounts a ON a.number = p.payer LEFT JOIN accounts b ON b.number = p.payee ORDER BY p.place DESC
"""
_ASKED_NS_MAX = 3_600 * 10**9  # between a step-up challenge and its answer
_NEVER_NS = (1 << 63) - 1
_LATELY = 200  # how many of an account's last payments are searched
Rows = list[sqlite3.Row]


@dataclass(frozen=True, slots=True)
class Span:
    from_ns: int = 0
    to_ns: int = _NEVER_NS


def ledgers(db: sqlite3.Connection) -> list[int]:
    return [row[0] for row in db.execute("SELECT ledger FROM ledgers")]


def accounts_named(db: sqlite3.Connection, words: Sequence[str], count: int = ROWS_SHOWN_MAX + 1) -> Rows:
    """Return the accounts whose names have all these words, newest first.

    If no name has them, match the words as prefixes.
    """
    if not words:
        return []
    asked = """SELECT accounts.* FROM (SELECT rowid FROM names WHERE names MATCH ? ORDER BY rowid DESC LIMIT ?) found
        JOIN accounts ON number = found.rowid ORDER BY number DESC"""
    whole = " ".join(f'"{word}"' for word in words)
    begun = " ".join(f'"{word}"' + "*" * (len(word) >= _PREFIX_LETTERS_MIN) for word in words)
    return db.execute(asked, (whole, count)).fetchall() or db.execute(asked, (begun, count)).fetchall()


def accounts_numbered(db: sqlite3.Connection, numbers: Sequence[int]) -> dict[int, sqlite3.Row]:
    asked = "SELECT * FROM accounts WHERE number IN (SELECT value FROM json_each(?))"
    return {row["number"]: row for row in db.execute(asked, (json.dumps(numbers),))}


def payments_of(
    db: sqlite3.Connection, accounts: Sequence[int], span: Span, *, amount_minor: int = 0,
    count: int = ROWS_SHOWN_MAX + 1, only_with_receipt: bool = False,
) -> Rows:  # fmt: skip
    found: dict[int, sqlite3.Row] = {}
    for side in ("payer", "payee"):
        inner = f"""SELECT * FROM payments INDEXED BY by_{side} WHERE {side} = ?1 AND time_ns >= ?2 AND time_ns < ?3
            AND ?4 IN (0, amount_minor) AND (receipt != '' OR NOT ?5) ORDER BY time_ns DESC LIMIT ?6"""
        for account in accounts:
            wanted = (account, span.from_ns, span.to_ns, amount_minor, only_with_receipt, count)
            found |= {row["place"]: row for row in db.execute(_NAMED.format(inner), wanted)}
    return [found[place] for place in sorted(found, reverse=True)[:count]]


def payments_with(db: sqlite3.Connection, ledger: int, amount_minor: int, span: Span) -> Rows:
    inner = """SELECT * FROM payments INDEXED BY by_amount WHERE amount_minor = ? AND time_ns >= ? AND time_ns < ?
        AND ledger = ? ORDER BY time_ns DESC LIMIT ?"""
    wanted = (amount_minor, span.from_ns, span.to_ns, ledger, ROWS_SHOWN_MAX + 1)
    return db.execute(_NAMED.format(inner), wanted).fetchall()


def not_made_lately(db: sqlite3.Connection, account: int, count: int = 5) -> Rows:
    """Return the account's recent refused or challenged payments, which no statement shows."""
    inner = f"""SELECT * FROM (SELECT * FROM payments WHERE payer = ? ORDER BY time_ns DESC LIMIT {_LATELY})
        WHERE state IN ({feed_pb2.PAYMENT_STATE_REFUSED}, {feed_pb2.PAYMENT_STATE_CHALLENGED}) LIMIT ?"""
    return db.execute(_NAMED.format(inner), (account, count)).fetchall()


def events_of(db: sqlite3.Connection, payment_id: bytes, position: int, *, was_asked: bool) -> Rows:
    """Return the payment's rows, oldest first: its step-up challenge, if there was one, and the payment at that
    position.
    """
    inner = "SELECT * FROM payments WHERE place >= ? AND place < ? AND id = ?"
    rows = db.execute(_NAMED.format(inner), (place_of(position, 0), place_of(position + 1, 0), payment_id)).fetchall()
    if rows and was_asked:
        inner = "SELECT * FROM payments INDEXED BY by_payer WHERE payer = ? AND time_ns BETWEEN ? AND ? AND id = ?"
        around = (rows[0]["time_ns"] - _ASKED_NS_MAX, rows[0]["time_ns"])
        rows = db.execute(_NAMED.format(inner), (rows[0]["payer"], *around, payment_id)).fetchall()
    return rows[::-1]


def payments_about(db: sqlite3.Connection, payment_id: bytes) -> Rows:
    """Return a payment's reversals and refunds, or a voucher's redemption."""
    inner = "SELECT * FROM payments WHERE original = ? AND receipt != '' LIMIT ?"
    return db.execute(_NAMED.format(inner), (payment_id, ROWS_SHOWN_MAX)).fetchall()


def copies_of(db: sqlite3.Connection, places: Sequence[int]) -> Rows:
    asked = "SELECT * FROM copies WHERE original_place IN (SELECT value FROM json_each(?))"
    return db.execute(asked, (json.dumps(places),)).fetchall()


def revenue(db: sqlite3.Connection, ledger: int, first_day: int, last_day: int) -> Rows:
    asked = "SELECT * FROM revenue WHERE ledger = ? AND day BETWEEN ? AND ? ORDER BY day, kind"
    return db.execute(asked, (ledger, first_day, last_day)).fetchall()


def takings(db: sqlite3.Connection, account: int, day: int) -> tuple[int, int, int]:
    """Return the number of payments received on a day, their sum, and the sum refunded."""
    asked = "SELECT payments, in_minor, back_minor FROM takings WHERE account = ? AND day = ?"
    payments, in_minor, back_minor = db.execute(asked, (account, day)).fetchone() or (0, 0, 0)
    return payments, in_minor, back_minor


def issues_lately(db: sqlite3.Connection, ledger: int) -> Rows:
    asked = """SELECT date(day * 86400, 'unixepoch') AS date, amount_minor, account, text, name, handle FROM issues
        LEFT JOIN accounts ON number = account WHERE issues.ledger = ? ORDER BY day DESC, issues.rowid DESC LIMIT ?"""
    return db.execute(asked, (ledger, ROWS_SHOWN_MAX)).fetchall()


def has_issue(db: sqlite3.Connection, ledger: int, amount_minor: int, text: str) -> bool:
    asked = "SELECT 1 FROM issues WHERE amount_minor = ? AND text = ? COLLATE NOCASE AND +ledger = ?"
    return db.execute(asked, (amount_minor, text, ledger)).fetchone() is not None


def issued_minor(db: sqlite3.Connection, ledger: int, text: str) -> int:
    """Return the interest paid with this narrative. Issues of interest name no single account."""
    asked = """SELECT coalesce(sum(amount_minor), 0) FROM issues
        WHERE text = ? COLLATE NOCASE AND +ledger = ? AND NOT account"""
    return int(db.execute(asked, (text, ledger)).fetchone()[0])
