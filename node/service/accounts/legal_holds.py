"""Records legal holds, which prevent the erasure of a person's data while a court or an authority needs it."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from kibubu.raft.v1 import raft_pb2

from node.service.records.codecs import TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType
from node.service.rpc.errors import InvalidRequestError

# An approver must not learn of a compliance case, so this gives no reason.
NOT_ERASABLE = "person: the data cannot be erased at present"


class LegalHolds(JsonRecord, frozen=True):
    """The holds on one thing that an erasure can destroy. The key is an account number, or a key's ID in hex."""

    references: tuple[str, ...] = ()


LEGAL_HOLD = RecordType("legal_hold", TEXT_KEY, versioned_json(LegalHolds))


def erased_by(commands: Iterable[raft_pb2.Command]) -> set[str]:
    """Return the keys of the holds that would forbid these commands."""
    return {str(one.erase_account.account_number or one.destroy_key.key_id.hex()) for one in commands} - {""}


def check_unapplied_holds(
    commands: Iterable[raft_pb2.Command], unapplied: Callable[[], Iterable[raft_pb2.Command]]
) -> None:
    """Raise InvalidRequestError if a hold on what the commands erase is on its way to the log."""
    keys = erased_by(commands)
    if keys and any(one.put_document.key in keys and LEGAL_HOLD.written_by(one) for one in unapplied()):
        raise InvalidRequestError(NOT_ERASABLE)
