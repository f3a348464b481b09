"""Opens the system accounts that holds reserve their money for."""

from __future__ import annotations

from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import BY_NUMBER
from node.ledger.columns import AccountFlag, AccountKind
from node.service import sources
from node.service.rpc.admission import Admission
from node.storage.books.ledger_store import LedgerStore


def find_system_account(store: LedgerStore, ledger: int, handle: str) -> int:
    return store.account_by_handle(ledger, "system", _in_currency(ledger, handle))


async def suspense_account(store: LedgerStore, admission: Admission, ledger: int, handle: str, name: str) -> int:
    """Return a system account such as `KES/court-orders`, and open it at its first use. Raises a ServiceError."""
    if not find_system_account(store, ledger, handle):
        new = raft_pb2.CreateAccount(
            ledger=ledger, kind=AccountKind.SUSPENSE, name=name, flags=AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS
        )
        new.handles.add(key="system", value=_in_currency(ledger, handle))
        await admission.submit(commands=[raft_pb2.Command(request_id=sources.random_bytes(16), create_account=new)])
    return find_system_account(store, ledger, handle)


def _in_currency(ledger: int, handle: str) -> str:
    return f"{BY_NUMBER[ledger].letters if ledger in BY_NUMBER else ''}/{handle}"
