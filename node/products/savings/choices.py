"""The records of what a saver has chosen, and of the notices about their savings."""

from __future__ import annotations

from kibubu.feed.v1 import feed_pb2
from kibubu.raft.v1 import raft_pb2
from kibubu.savings.v1 import savings_pb2 as pb
from msgspec import Struct

from kibubu_client.currencies import BY_NUMBER, clock_of_ledger
from node.ledger.columns import AccountKind, Column
from node.service.accounts.sub_accounts import SubAccounts
from node.service.payments.view import LedgerView
from node.service.records.codecs import NUMBER_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always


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
# by wallet
NOTICE = RecordType("savings-notice", NUMBER_KEY, versioned_json(SavingsNotice), is_finished=always)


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
