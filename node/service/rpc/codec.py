"""Converts between protobuf transfer messages and the ledger's packed records, and names the statuses in responses."""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from enum import IntEnum

import numpy as np
import numpy.typing as npt
from kibubu.ledger.v1 import ledger_pb2

from node.ledger.records import REPLY, OutcomeFlag, Records, TransferFlag
from node.ledger.statuses import PaymentStatus, Status
from node.service.limits import NARRATIVE_BYTES_MAX
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.replies import StoredTransfer

_TRANSFER = struct.Struct("<QQQQqQQQQQIIHHI32s")  # the layout of records.TRANSFER
_WORD_MAX = (1 << 64) - 1
_STATUS_NAMES = {status.value: status.name.lower() for status in Status}
_ROW_BY_ROW_MAX = 4
NOT_FOUND = 65_535  # the TransferResult.status for an unknown transfer ID
Marks = npt.NDArray[np.bool_]  # one for each transfer


def id_from_bytes(raw: bytes, field: str, *, may_be_empty: bool = False) -> int:
    """Parse a 128-bit ID from 16 big-endian bytes. Raise InvalidRequestError for any other length."""
    if not raw and may_be_empty:
        return 0
    if len(raw) != 16:
        raise InvalidRequestError(f"{field}: must be 16 bytes, not {len(raw)}")
    return int.from_bytes(raw, "big")


def with_status[Response](response: Callable[..., Response], status: PaymentStatus, **fields: object) -> Response:
    """Return a response with a status, the status's name and these other fields."""
    return response(status=status, status_name=status.name.lower(), **fields)


def check_count(field: str, count: int, count_max: int) -> None:
    if count > count_max:
        raise InvalidRequestError(f"{field}: must be at most {count_max} in one call, not {count}")


def page_size(requested: int, default: int, maximum: int) -> int:
    """Return the requested page size, or `default` for 0. Raise InvalidRequestError if it is above `maximum`."""
    if requested > maximum:
        raise InvalidRequestError(f"page_size: must be at most {maximum}, not {requested}")
    return requested or default


def pack_transfers(transfers: Sequence[ledger_pb2.Transfer]) -> bytes:
    return b"".join([_pack_transfer(transfer, f"transfers[{i}]") for i, transfer in enumerate(transfers)])


def _pack_transfer(transfer: ledger_pb2.Transfer, field: str) -> bytes:
    transfer_id = id_from_bytes(transfer.id, f"{field}.id")
    pending_id = id_from_bytes(transfer.pending_id, f"{field}.pending_id", may_be_empty=True)
    group_id = id_from_bytes(transfer.group_id, f"{field}.group_id", may_be_empty=True)
    narrative = transfer.narrative.encode()
    if len(narrative) > NARRATIVE_BYTES_MAX:
        raise InvalidRequestError(
            f"{field}.narrative: must be at most {NARRATIVE_BYTES_MAX} bytes, not {len(narrative)}"
        )
    for name, value in (("code", transfer.code), ("flags", transfer.flags)):
        if value > 0xFFFF:
            raise InvalidRequestError(f"{field}.{name}: must be at most 65535, not {value}")
    return _TRANSFER.pack(
        transfer_id & _WORD_MAX,
        transfer_id >> 64,
        transfer.debit_account,
        transfer.credit_account,
        transfer.amount_minor,
        pending_id & _WORD_MAX,
        pending_id >> 64,
        group_id & _WORD_MAX,
        group_id >> 64,
        transfer.reference,
        transfer.timeout_s,
        transfer.ledger,
        transfer.code,
        transfer.flags,
        0,
        narrative,
    )


def _id_bytes(low: int, high: int) -> bytes:
    return b"" if not (low or high) else (int(high) << 64 | int(low)).to_bytes(16, "big")


def transfer_message(record: Records) -> ledger_pb2.Transfer:
    """Convert one stored transfer record to a protobuf message."""
    return ledger_pb2.Transfer(
        id=_id_bytes(int(record["id_lo"]), int(record["id_hi"])),
        debit_account=int(record["debit_account"]),
        credit_account=int(record["credit_account"]),
        amount_minor=int(record["amount_minor"]),
        pending_id=_id_bytes(int(record["pending_id_lo"]), int(record["pending_id_hi"])),
        group_id=_id_bytes(int(record["group_id_lo"]), int(record["group_id_hi"])),
        reference=int(record["reference"]),
        timeout_s=int(record["timeout_s"]),
        ledger=int(record["ledger"]),
        code=int(record["code"]),
        flags=int(record["flags"]),
        narrative=bytes(record["narrative"]).rstrip(b"\0").decode("utf-8", "replace"),
    )


def result_messages(replies: Records) -> list[ledger_pb2.TransferResult]:
    """Convert packed REPLY records to messages. Larger batches are read one column at a time, which is faster."""
    if len(replies) <= _ROW_BY_ROW_MAX:
        rows = replies.tolist()
    else:
        rows = zip(*[replies[name].tolist() for name in REPLY.names or ()], strict=True)
    return [
        ledger_pb2.TransferResult(
            status=status,
            status_name=_STATUS_NAMES.get(status, "unknown"),
            duplicate=bool(flags & 1),
            offset=offset,
            position=position,
            timestamp_ns=timestamp_ns,
            debit_balance_minor=debit,
            debit_available_minor=debit_available,
            credit_balance_minor=credit,
            credit_available_minor=credit_available,
            term=term,
        )
        for (
            status,
            flags,
            offset,
            position,
            timestamp_ns,
            debit,
            debit_available,
            credit,
            credit_available,
            term,
        ) in rows
    ]


def reply_status(outcome: Records) -> int:
    """Return the status that the caller receives for a stored OUTCOME record."""
    return int(Status.HELD_FOR_REVIEW) if int(outcome["flags"]) & OutcomeFlag.HELD else int(outcome["status"])


def status_name(status: int) -> str:
    return _STATUS_NAMES.get(status, "unknown")


def stored_message(stored: StoredTransfer | None) -> ledger_pb2.StoredTransfer:
    if stored is None:
        return ledger_pb2.StoredTransfer(
            result=ledger_pb2.TransferResult(status=NOT_FOUND, status_name="transfer_not_found")
        )
    outcome, status = stored.outcome, reply_status(stored.outcome)
    return ledger_pb2.StoredTransfer(
        transfer=transfer_message(stored.record),
        result=ledger_pb2.TransferResult(
            status=status,
            status_name=status_name(status),
            duplicate=bool(int(outcome["flags"]) & OutcomeFlag.DUPLICATE),
            position=stored.position,
            offset=stored.offset,
            timestamp_ns=stored.timestamp_ns,
            debit_balance_minor=int(outcome["debit_balance_minor"]),
            debit_available_minor=int(outcome["debit_available_minor"]),
            credit_balance_minor=int(outcome["credit_balance_minor"]),
            credit_available_minor=int(outcome["credit_available_minor"]),
        ),
    )


def whole_chains(marked: Marks, flags: npt.NDArray[np.uint16]) -> Marks:
    """Return the mask extended to every transfer that is in the same linked chain as a marked one."""
    chain_ends = np.flatnonzero(flags & TransferFlag.LINKED == 0)
    chain = np.searchsorted(chain_ends, np.arange(len(flags)))
    return np.isin(chain, chain[marked])


class CustomerStatus(IntEnum):
    """The statuses of registration, PIN reset and fraud reports, which supplement PaymentStatus.

    The numbers are stored and sent to clients, so they must not change. They start above the range of PaymentStatus.
    """

    # Registration
    REGISTRATION_NOT_OFFERED = 200
    TOO_MANY_REGISTRATIONS = 201  # the daily limit of this agent, this phone, or all self-registrations
    NUMBER_MALFORMED = 202  # not a mobile number of the currency's country
    NUMBER_HAS_ACCOUNT = 203
    NUMBER_HAD_ANOTHER_HOLDER = 204  # a dormant account holds the number until an operator releases it
    NAME_MALFORMED = 205
    ID_KIND_NOT_TAKEN = 206
    ID_NUMBER_MALFORMED = 207
    BIRTH_DATE_MALFORMED = 208
    TOO_YOUNG = 209
    ID_USED_BEFORE = 210  # an open account in this currency already uses the ID
    NAME_NOT_ALLOWED = 211  # it contains the operator's name or, in self-registration, a business's
    # Setting and resetting a PIN
    RESET_NEEDS_CUSTOMER_CARE = 220  # gives no reason, because the caller may be a thief
    ID_TRIES_USED_UP = 221
    ID_NUMBER_WRONG = 222
    RESET_WAITS = 223
    PERMIT_NOT_VALID = 224  # expired, used, issued to another phone, or the account has since changed
    NOTHING_TO_CANCEL = 225
    # Recording an ID
    WAITS_FOR_ANOTHER_PERSON = 240
    # Reporting fraud
    REPORTS_NOT_OFFERED = 250
    NOTHING_TO_REPORT = 251  # no such payment within the reporting window, or it was reported before
    TOO_MANY_REPORTS = 252  # only customer care can take another one


def customer_status_name(status: int) -> str:
    is_own = status >= CustomerStatus.REGISTRATION_NOT_OFFERED
    return (CustomerStatus(status) if is_own else PaymentStatus(status)).name.lower()
