"""Reports commands that take away the right to pay from an account: a block, a new PIN, a SIM swap, a removed number,
or a change of an API key.

Only the leader checks these, before a payment is scored. The ledger's kernel does not. So a round of payments watches
for such commands until it proposes, and is decided again if one of them would stand before it in the log.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from weakref import WeakSet

from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountFlag

API_KEY_RECORD = "api_key"  # the name of the record type, which is declared in a higher layer
ANY_KEY = -1  # stands for every account that pays by API key, whichever key has changed
_LOCKED = int(AccountFlag.PIN_LOCKED)
_ALWAYS = frozenset({"block_account", "set_pin_verifier", "set_sim_swap_time", "remove_handle"})


def accounts_revoked_by(commands: Iterable[raft_pb2.Command]) -> set[int]:
    accounts = set()
    for command in commands:
        action = command.WhichOneof("action")
        if action == "put_document":
            if command.put_document.kind == API_KEY_RECORD and command.put_document.replaces_version:
                accounts.add(ANY_KEY)
        elif action and (action in _ALWAYS or (command.change_flags.add | command.set_flags.flags) & _LOCKED):
            accounts.add(getattr(command, action).account_number)
    return accounts


class Watch:
    """The accounts of such commands that were not applied when the watch began, or were submitted since."""

    def __init__(self, accounts: set[int]) -> None:
        self.accounts = accounts


class Revocations:
    """Runs on the service's event loop alone. `unapplied` returns the commands that are queued or proposed."""

    def __init__(self, unapplied: Callable[[], Iterable[raft_pb2.Command]]) -> None:
        self._unapplied = unapplied
        self._may_be_unapplied = False
        self._watches: WeakSet[Watch] = WeakSet()

    def note(self, commands: Iterable[raft_pb2.Command]) -> bool:
        """Take note of submitted commands. Returns True if one of them is a revocation."""
        accounts = accounts_revoked_by(commands)
        if accounts:
            self._may_be_unapplied = True
            for watch in self._watches:
                watch.accounts |= accounts
        return bool(accounts)

    def watch(self) -> Watch:
        """Begin a watch, which lasts as long as the caller keeps it. Call this before reading the accounts."""
        watch = Watch(accounts_revoked_by(self._unapplied()) if self._may_be_unapplied else set())
        self._may_be_unapplied = bool(watch.accounts)
        self._watches.add(watch)
        return watch
