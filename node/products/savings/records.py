"""The records of savings: each saver's choices, the notices to savers, and the interest that has accrued.

Interest that is not yet posted is stored in one record for each page of savings accounts.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from typing import NamedTuple

import numpy as np
from kibubu.feed.v1 import feed_pb2
from kibubu.raft.v1 import raft_pb2
from kibubu.savings.v1 import savings_pb2 as pb
from msgspec import Struct

from kibubu_client.currencies import BY_NUMBER, clock_of_ledger
from node.ledger.columns import AccountKind, Column
from node.ledger.commands import OWNER
from node.ledger.history import Int64s
from node.ledger.records import Records
from node.products.savings.rules import CARRY, PARTS
from node.service.accounts.status import is_closed
from node.service.accounts.sub_accounts import SubAccounts
from node.service.payments.rules import NO_ROWS
from node.service.payments.view import LedgerView
from node.service.records.codecs import NUMBER_KEY, TEXT_KEY, Codec, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always, never
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import LedgerStore

_HEADER, _UNNAMED, _FORMAT = struct.Struct("<BI"), 1, 2
_ACCOUNT, _OVERDUE = np.dtype("<u4"), 1 << 31  # The mark is the top bit of the stored account number.


class Lock(Struct, frozen=True):
    """The terms of locked savings. They are released after the end of `last_day`, which is counted from 1970."""

    rate_bps: int
    target_minor: int
    last_day: int
    wait_days: int  # for an early unlock; like the rate, it is fixed when the lock starts
    is_early: bool = False  # the customer has brought `last_day` forward, and so gets the ordinary rates


class Choices(JsonRecord, frozen=True):
    """Only savers who have declined interest or started a lock have this record, because each run reads them all."""

    declines_interest: bool = False
    lock: Lock | None = None


class SavingsNotice(JsonRecord, frozen=True):
    action: int = 0
    amount_minor: int = 0
    release_time_ns: int = 0


CHOICES = RecordType("savings-choices", NUMBER_KEY, versioned_json(Choices))  # by wallet
NOTICE = RecordType("savings-notice", NUMBER_KEY, versioned_json(SavingsNotice), is_finished=always)  # by wallet


def today(view: LedgerView, wallet: int) -> int:
    return clock_of_ledger(view.store.columns.item(wallet, Column.LEDGER)).day_number(view.time_ns())


def balance_minor(view: LedgerView, account: int) -> int:
    return view.store.newest_move(account)[0] if account else 0


def savings_of(view: LedgerView, wallet: int) -> pb.Savings:
    index, choices = view.cached(SubAccounts), CHOICES.read_or_empty(view.store, wallet)
    saved, locked = index.of(wallet, AccountKind.SAVINGS), index.of(wallet, AccountKind.LOCKED_SAVINGS)
    savings = pb.Savings(
        savings_account=saved, balance_minor=balance_minor(view, saved), declines_interest=choices.declines_interest,
        locked_account=locked, locked_minor=balance_minor(view, locked),
        reserved_minor=view.store.columns.item(saved, Column.DEBITS_PENDING),
        locked_reserved_minor=view.store.columns.item(locked, Column.DEBITS_PENDING),
    )  # fmt: skip
    lock = choices.lock
    if lock is not None and (savings.locked_minor or lock.last_day >= today(view, wallet)):
        savings.target_minor, savings.lock_rate_bps = lock.target_minor, lock.rate_bps
        savings.release_time_ns, savings.unlocks_early = release_time_ns(view, wallet, lock), lock.is_early
    return savings


def release_time_ns(view: LedgerView, wallet: int, lock: Lock) -> int:
    return clock_of_ledger(view.store.columns.item(wallet, Column.LEDGER)).day_start_ns(lock.last_day + 1)


def notice_event(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event:
    wallet, notice = int(put.key), NOTICE.decode(put.body)
    event = pb.SavingsEvent(
        account_number=wallet, action=pb.SavingsAction.ValueType(notice.action),
        msisdn=view.parties.handle_of(wallet, "msisdn"), language=view.parties.language_of(wallet),
        currency=BY_NUMBER[view.store.columns.item(wallet, Column.LEDGER)].letters, amount_minor=notice.amount_minor,
        release_time_ns=notice.release_time_ns,
    )  # fmt: skip
    return feed_pb2.Event(savings=event)


class DailyPage(NamedTuple):
    day: int  # the last day that is done
    carry: Records
    accounts: Int64s = NO_ROWS  # whose carry it is; empty in the format of release 0.3.0
    overdue: Int64s = NO_ROWS  # the accounts that could not be paid at their last posting


def _decode_page(body: bytes) -> DailyPage:
    found, day = _HEADER.unpack_from(body)
    if found not in (_UNNAMED, _FORMAT):
        raise ValueError(f"savings page: format {found} is that of a newer release")
    named = 0 if found == _UNNAMED else (len(body) - _HEADER.size) // (_ACCOUNT.itemsize + CARRY.itemsize)
    marked = np.frombuffer(body, _ACCOUNT, named, _HEADER.size)
    accounts = marked.astype(np.int64) % _OVERDUE
    carry = np.frombuffer(body, CARRY, offset=_HEADER.size + marked.nbytes)
    return DailyPage(day, carry, accounts, accounts[marked >= _OVERDUE])


def _encode_page(page: DailyPage) -> bytes:
    header = _HEADER.pack(_FORMAT if len(page.accounts) else _UNNAMED, page.day)
    marked: Int64s = page.accounts + _OVERDUE * np.isin(page.accounts, page.overdue)
    return header + marked.astype(_ACCOUNT).tobytes() + page.carry.tobytes()


_PAGE_CODEC = Codec(_encode_page, _decode_page, lambda: DailyPage(0, np.zeros(0, CARRY)), _FORMAT)
PAGE = RecordType("savings-page", TEXT_KEY, _PAGE_CODEC, is_finished=never)  # by currency and page number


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
