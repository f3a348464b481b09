"""Reads the partner's messages. The elements that are read have the same names in all current versions.

Each function raises MessageError if the message as a whole is unusable.
"""

from __future__ import annotations

import hashlib
import re
from typing import NamedTuple
from xml.etree.ElementTree import Element

from kibubu.rails.v1 import rails_pb2 as pb

from connectors.iso20022.documents import Document, MessageError, money_at, text_at
from connectors.iso20022.writing import Holder, Original, Status

ENTRIES_MAX = 1_000  # transactions in one message
ENQUIRIES_MAX = 20
_ID_LENGTH_MAX = 36
_PAYMENT_ID = re.compile(r"[0-9a-fA-F]{32}")
ABSENT = ("", "NOTPROVIDED", "NONREF")


class CreditTransfer(NamedTuple):
    original: Original
    creditor_agent_ids: frozenset[str]
    incoming: pb.Incoming


class Return(NamedTuple):
    original: Original
    reason: str
    incoming: pb.Incoming  # the returned money, in case it cannot be booked as a reversal


def payment_id_of(original: Original) -> bytes | None:
    """Return the ID of our payment that the identifiers name, or None.

    The end-to-end ID comes first, because a scheme may replace the others on the way.
    """
    if original.version and not original.version.startswith("pacs.008"):
        return None  # For example, the partner rejects our status request, and not the transfer.
    texts = (original.end_to_end_id, original.transaction_id, original.message_id)
    named = next((one for one in texts if one not in ABSENT), "")
    return bytes.fromhex(named) if _PAYMENT_ID.fullmatch(named) else None


def reference_of(original: Original) -> str:
    """Return what identifies an incoming transfer, or "". The end-to-end ID will not do, because payers choose it."""
    return next((one for one in (original.transaction_id, original.uetr) if one not in ABSENT), "")


def read_statuses(document: Document) -> list[Status]:
    """Read a pacs.002. A transaction without a status has that of its group."""
    groups = _entries(document.message, "OrgnlGrpInfAndSts")
    group = groups[0] if len(groups) == 1 else Element("none")
    statuses = [
        Status(
            _original(one, group), text_at(one, "TxSts") or text_at(group, "GrpSts"), _reason(one) or _reason(group),
            text_at(one, "AcctSvcrRef", "ClrSysRef"),
        )
        for one in _entries(document.message, "TxInfAndSts")
    ]  # fmt: skip
    return statuses or [Status(_original(one, one), text_at(one, "GrpSts"), _reason(one)) for one in groups]


def read_status_requests(document: Document) -> list[Original]:
    """Read a pacs.028."""
    groups = document.message.findall("OrgnlGrpInf")
    group = groups[0] if len(groups) == 1 else Element("none")
    return [_original(one, group) for one in _entries(document.message, "TxInf", is_required=True)]


def read_transfers(document: Document) -> list[CreditTransfer]:
    """Read a pacs.008. An unusable amount is 0."""
    message_id, transfers = _id(document.message, "GrpHdr/MsgId"), []
    for one in _counted(document.message, "CdtTrfTxInf"):
        ids = _id(one, "PmtId/EndToEndId"), _id(one, "PmtId/TxId"), _id(one, "PmtId/UETR")
        original = Original(message_id, document.version, *ids)
        amount_minor, currency = money_at(one, "IntrBkSttlmAmt")
        incoming = pb.Incoming(
            reference=reference_of(original), amount_minor=amount_minor, currency=currency,
            payee=_account(one, "CdtrAcct"), payer_name=text_at(one, "Dbtr/Nm")[:140],
            payer_account=_account(one, "DbtrAcct"),
            # Two banks of one scheme may use the same transaction ID. The second must not count as a repeat.
            digest=hashlib.sha256("\n".join([*ids, *sorted(_agent_ids(one, "DbtrAgt"))]).encode()).digest(),
        )  # fmt: skip
        transfers.append(CreditTransfer(original, _agent_ids(one, "CdtrAgt"), incoming))
    return transfers


def read_returns(document: Document) -> list[Return]:
    """Read a pacs.004."""
    message, returns = document.message, []
    group = next(iter(message.findall("OrgnlGrpInf")), Element("none"))
    for number, one in enumerate(_counted(message, "TxInf"), 1):
        original, (amount_minor, currency) = _original(one, group), money_at(one, "RtrdIntrBkSttlmAmt")
        if not amount_minor:
            raise MessageError(f"TxInf {number}, RtrdIntrBkSttlmAmt: must be a positive amount in a known currency")
        if not (return_id := _id(one, "RtrId")) and not _id(message, "GrpHdr/MsgId"):
            raise MessageError(f"TxInf {number}: must have a RtrId")
        named = original.end_to_end_id or original.transaction_id
        incoming = pb.Incoming(
            reference=f"return {return_id or _id(message, 'GrpHdr/MsgId') + f'/{number}'} of {named}".strip(),
            amount_minor=amount_minor, currency=currency, payer_name=f"Return of {named}",
        )  # fmt: skip
        returns.append(Return(original, text_at(one, "RtrRsnInf/Rsn/Cd", "RtrRsnInf/Rsn/Prtry"), incoming))
    return returns


def read_enquiries(document: Document) -> list[tuple[str, str]]:
    """Read an acmt.023, and return the ID and the account number of each enquiry."""
    paths = ("PtyAndAcctId/Acct/Othr/Id", "PtyAndAcctId/Acct/Id/Othr/Id", "PtyAndAcctId/Acct/Prxy/Id")
    entries = _entries(document.message, "Vrfctn", ENQUIRIES_MAX, is_required=True)
    enquiries = [(_id(one, "Id"), text_at(one, *paths)[:_ID_LENGTH_MAX]) for one in entries]
    if not all(enquiry_id for enquiry_id, _ in enquiries):
        raise MessageError("Vrfctn: must have an Id")
    return enquiries


def read_holders(document: Document) -> list[Holder]:
    """Read an acmt.024."""
    return [
        Holder(
            text_at(one, "OrgnlId"), text_at(one, "Vrfctn") in ("true", "1"),
            text_at(one, "UpdtdPtyAndAcctId/Pty/Nm", "OrgnlPtyAndAcctId/Pty/Nm"), text_at(one, "Rsn/Cd", "Rsn/Prtry"),
        )
        for one in _entries(document.message, "Rpt")
    ]  # fmt: skip


def _entries(message: Element, name: str, count_max: int = ENTRIES_MAX, *, is_required: bool = False) -> list[Element]:
    entries = message.findall(name)
    if not is_required <= len(entries) <= count_max:
        raise MessageError(f"{name}: must occur {int(is_required)} to {count_max} times")
    return entries


def _counted(message: Element, name: str) -> list[Element]:
    entries = _entries(message, name, is_required=True)
    if text_at(message, "GrpHdr/NbOfTxs").lstrip("0") != str(len(entries)):
        raise MessageError(f"GrpHdr/NbOfTxs: must be the number of {name}, which is {len(entries)}")
    return entries


def _id(element: Element, *paths: str) -> str:
    text = text_at(element, *paths)
    if len(text) > _ID_LENGTH_MAX or not text.isprintable():
        raise MessageError(f"{paths[0]}: must have at most {_ID_LENGTH_MAX} printable characters")
    return text


def _original(entry: Element, group: Element) -> Original:
    return Original(
        _id(entry, "OrgnlGrpInf/OrgnlMsgId") or _id(group, "OrgnlMsgId"),
        _id(entry, "OrgnlGrpInf/OrgnlMsgNmId") or _id(group, "OrgnlMsgNmId"),
        _id(entry, "OrgnlEndToEndId"), _id(entry, "OrgnlTxId"), _id(entry, "OrgnlUETR"),
    )  # fmt: skip


def _reason(element: Element) -> str:
    """Return all reason codes, separated by blanks."""
    return " ".join(filter(None, (text_at(one, "Rsn/Cd", "Rsn/Prtry") for one in element.findall("StsRsnInf"))))


def _account(transaction: Element, name: str) -> str:
    return text_at(transaction, f"{name}/Id/Othr/Id", f"{name}/Id/IBAN", f"{name}/Prxy/Id")[:_ID_LENGTH_MAX]


def _agent_ids(transaction: Element, name: str) -> frozenset[str]:
    paths = ("BICFI", "BIC", "ClrSysMmbId/MmbId", "Othr/Id")
    return frozenset(filter(None, (text_at(transaction, f"{name}/FinInstnId/{path}") for path in paths)))
