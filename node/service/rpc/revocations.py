"""Tracks the commands that revoke an account's authority to pay.

These are a block, a new PIN, a SIM swap, a removed phone number and a changed API key. Only the leader checks for them,
before a payment is scored; the ledger's kernel does not. A micro-batch therefore watches for such commands until it is
proposed, and is decided again if one would precede it in the log. A freeze counts too: the kernel lets any reversal
leave a frozen account, but its holder may not sign one. So does a declined request to pay, whose command names no
account, so its submitter names the payer.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Set
from weakref import WeakSet

from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountFlag

API_KEY_RECORD = "api_key"  # the name of the record type, which is declared in a higher layer
ANY_KEY = -1  # stands for every account that pays by API key, whichever key has changed
_REVOKING = int(AccountFlag.PIN_LOCKED | AccountFlag.FROZEN)
_ALWAYS = frozenset({"block_account", "set_pin_verifier", "set_sim_swap_time", "remove_handle"})


def accounts_revoked_by(commands: Iterable[raft_pb2.Command]) -> set[int]:
    accounts = set()
    for command in commands:
        action = command.WhichOneof("action")
        if action == "put_document":
            if command.put_document.kind == API_KEY_RECORD and command.put_document.replaces_version:
                accounts.add(ANY_KEY)
        elif action and (action in _ALWAYS or (command.change_flags.add | command.set_flags.flags) & _REVOKING):
            accounts.add(getattr(command, action).account_number)
    return accounts


class Watch:
    """The accounts whose revocations were unapplied when the watch began, or have been submitted since."""

    def __init__(self, accounts: set[int]) -> None:
        self.accounts = accounts


class Revocations:
    """Reports revoking commands to every active `Watch`. Use it only on the service's event loop.

    `unapplied` returns the accounts that each queued or proposed submission revokes.
    """

    def __init__(self, unapplied: Callable[[], Iterable[Set[int]]]) -> None:
        self._unapplied = unapplied
        self._may_be_unapplied = False
        self._watches: WeakSet[Watch] = WeakSet()

    def note(self, commands: Iterable[raft_pb2.Command], named: Set[int]) -> Set[int]:
        """Add the accounts that these submitted commands revoke, and the named ones, to every watch. Return them."""
        accounts = accounts_revoked_by(commands)
        accounts |= named
        if accounts:
            self._may_be_unapplied = True
            for watch in self._watches:
                watch.accounts |= accounts
        return accounts

    def watch(self) -> Watch:
        """Begin a watch, which lasts as long as the caller keeps it. Call this before reading the accounts."""
        watch = Watch(set[int]().union(*self._unapplied()) if self._may_be_unapplied else set())
        self._may_be_unapplied = bool(watch.accounts)
        self._watches.add(watch)
        return watch
