"""Counts wrong voucher secrets for each account that enters them.

A voucher locks after five wrong secrets (orders.py). One account may use only three of those attempts, so that no
single agent can lock a voucher, and only ten a day across all vouchers.
"""

from __future__ import annotations

import msgspec
from kibubu.raft.v1 import raft_pb2

from node.ledger.tiers import NS
from node.payments.plan import derived_id
from node.service.records.codecs import NUMBER_KEY, plain_json
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore

FOR_A_VOUCHER_MAX, IN_A_DAY_MAX = 3, 10
_DAY_NS = 86_400 * NS
_KEPT_NS = 7 * _DAY_NS  # as long as a voucher lasts


class WrongSecret(msgspec.Struct, frozen=True):
    voucher: str  # the payment's ID, in hex
    time_ns: int


_WRONG_SECRETS = RecordType("wrong_secrets", NUMBER_KEY, plain_json(list[WrongSecret]))  # by account


def is_barred(store: LedgerStore, account: int, voucher_id: int, now_ns: int) -> bool:
    """Return whether the account has used up its attempts, either for this voucher or for the last 24 hours."""
    tries = _recent(store, account, now_ns)
    for_voucher = sum(int(one.voucher, 16) == voucher_id for one in tries)
    return for_voucher >= FOR_A_VOUCHER_MAX or sum(one.time_ns > now_ns - _DAY_NS for one in tries) >= IN_A_DAY_MAX


def command(store: LedgerStore, account: int, voucher_id: int, number: int, now_ns: int) -> raft_pb2.Command:
    """Return the command that counts a wrong secret for the account. `number` is the voucher's attempt number.

    The caller must hold the account's lock until the command is applied.
    """
    tries = [*_recent(store, account, now_ns), WrongSecret(f"{voucher_id:032x}", now_ns)]
    return _WRONG_SECRETS.put(account, tries, request_id=derived_id(voucher_id, _WRONG_SECRETS.name, number))


def _recent(store: LedgerStore, account: int, now_ns: int) -> list[WrongSecret]:
    return [one for one in _WRONG_SECRETS.read_or_empty(store, account) if one.time_ns > now_ns - _KEPT_NS]
