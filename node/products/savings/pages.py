"""Stores the interest that has accrued but is not posted, in one record for each page of savings accounts."""

from __future__ import annotations

import struct
from bisect import bisect_left
from typing import NamedTuple

import numpy as np

from kibubu_client.currencies import BY_NUMBER
from node.ledger.columns import AccountKind, Column
from node.ledger.commands import OWNER
from node.ledger.history import Int64s
from node.ledger.records import Records
from node.products.savings.interest import CARRY, PARTS
from node.service.accounts.closings import is_closed
from node.service.payments.rules import NO_ROWS
from node.service.records.codecs import TEXT_KEY, Codec
from node.service.records.record_type import RecordType, never
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import LedgerStore

_HEADER, _UNNAMED, _FORMAT = struct.Struct("<BI"), 1, 2
_ACCOUNT, _OVERDUE = np.dtype("<u4"), 1 << 31  # The mark is the top bit of the stored account number.


class DailyPage(NamedTuple):
    day: int  # the last day that is done
    carry: Records
    accounts: Int64s = NO_ROWS  # whose carry it is; empty in the format of release 0.3.0
    overdue: Int64s = NO_ROWS  # the accounts that could not be paid at their last posting


def _decode(body: bytes) -> DailyPage:
    found, day = _HEADER.unpack_from(body)
    if found not in (_UNNAMED, _FORMAT):
        raise ValueError(f"savings page: format {found} is that of a newer release")
    named = 0 if found == _UNNAMED else (len(body) - _HEADER.size) // (_ACCOUNT.itemsize + CARRY.itemsize)
    marked = np.frombuffer(body, _ACCOUNT, named, _HEADER.size)
    accounts, carry = (
        marked.astype(np.int64) % _OVERDUE,
        np.frombuffer(body, CARRY, offset=_HEADER.size + marked.nbytes),
    )
    return DailyPage(day, carry, accounts, accounts[marked >= _OVERDUE])


def _encode(page: DailyPage) -> bytes:
    header = _HEADER.pack(_FORMAT if len(page.accounts) else _UNNAMED, page.day)
    marked: Int64s = page.accounts + _OVERDUE * np.isin(page.accounts, page.overdue)
    return header + marked.astype(_ACCOUNT).tobytes() + page.carry.tobytes()


_CODEC = Codec(_encode, _decode, lambda: DailyPage(0, np.zeros(0, CARRY)), _FORMAT)
PAGE = RecordType("savings-page", TEXT_KEY, _CODEC, is_finished=never)  # by currency and page number


def check_closing(store: LedgerStore, wallet: int) -> None:
    """Refuse to close a wallet whose emptied savings are still owed a whole unit of interest, such as a shilling."""
    for kind in AccountKind.SAVINGS, AccountKind.LOCKED_SAVINGS:
        _check_interest(store, wallet, kind)


def _check_interest(store: LedgerStore, wallet: int, kind: AccountKind) -> None:
    ledger = store.columns.item(wallet, Column.LEDGER)
    account = store.account_by_handle(ledger, OWNER, f"{wallet}/{kind:d}")
    if not account or is_closed(store, account) or ledger not in BY_NUMBER:
        return
    if store.columns[account, Column.CREDITS_POSTED] != store.columns[account, Column.DEBITS_POSTED]:
        return  # The ledger itself refuses a wallet with savings.
    currency = BY_NUMBER[ledger]

    def page_at(number: int) -> DailyPage:
        return PAGE.read_or_empty(store, f"{currency.letters}/{number}")

    page = page_at(bisect_left(range(account), account, key=lambda at: max(page_at(at).accounts[-1:], default=account)))
    if page.carry["accrued"][np.flatnonzero(page.accounts == account)].sum() >= PARTS * currency.minor_per_unit:
        raise InvalidRequestError(
            f"account_number: account {wallet} is still owed interest on its savings; wait for its "
            f"posting and withdraw it, or close the savings account {account} first to give it up"
        )
