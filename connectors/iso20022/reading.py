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
from connectors.iso20022.writing import Holder, Original, Status, original_of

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


def named_id_of(original: Original) -> bytes | None:
    """Return the first identifier that could be the ID of our payment. It justifies a status request, but no more."""
    texts = (original.end_to_end_id, original.transaction_id, original.message_id) if original.is_transfer else ()
    return next((bytes.fromhex(one) for one in texts if _PAYMENT_ID.fullmatch(one)), None)


def payment_id_of(original: Original, *, is_reply: bool = False) -> bytes | None:
    """Return the ID of our payment if all identifiers agree on it. A scheme may replace only the message ID.

    A payer can choose the end-to-end ID and the UETR of another transfer, so they suffice only in a direct reply.
    """
    if (payment_id := named_id_of(original)) is None:
        return None
    own = original_of(payment_id)
    pairs = (
        (original.end_to_end_id, own.end_to_end_id),
        (original.transaction_id, own.transaction_id),
        (original.uetr, own.uetr),
    )
    is_proven = is_reply or payment_id.hex() in (original.transaction_id.lower(), original.message_id.lower())
    return payment_id if is_proven and all(given in ABSENT or given.lower() == ours for given, ours in pairs) else None


def identifiers_of(original: Original) -> dict[str, str]:
    """Return what tells incoming transfers with the same reference apart. The payer's own text is stored as a hash."""
    given = {"message": original.message_id, "uetr": original.uetr.lower(), **dict(original.sender_ids)}
    if original.end_to_end_id not in ABSENT:
        given["end_to_end"] = hashlib.sha256(original.end_to_end_id.encode()).hexdigest()[:16]
    return {name: value for name, value in given.items() if value not in ABSENT}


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
        original = Original(message_id, document.version, *ids, _sender_ids(one, "DbtrAgt"))
        amount_minor, currency = money_at(one, "IntrBkSttlmAmt")
        incoming = pb.Incoming(
            reference=reference_of(original), amount_minor=amount_minor, currency=currency,
            payee=_account(one, "CdtrAcct"), payer_name=text_at(one, "Dbtr/Nm")[:140],
            payer_account=_account(one, "DbtrAcct"), identifiers=identifiers_of(original),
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


def read_reversals(document: Document) -> list[pb.Amendment]:
    """Read a pacs.007. A reversal that names no transfer, such as that of a whole group, goes to staff."""
    message, reversals = document.message, []
    group = next(iter(message.findall("OrgnlGrpInf")), Element("none"))
    is_group = message.find("TxInf") is None
    path = "GrpHdr/TtlRvsdIntrBkSttlmAmt" if is_group else "RvsdIntrBkSttlmAmt"
    for number, one in enumerate([message] if is_group else _counted(message, "TxInf"), 1):
        original, (amount_minor, currency) = _original(one, group), money_at(one, path)
        if not amount_minor:
            raise MessageError(f"TxInf {number}, {path}: must be a positive amount in a known currency")
        own_id = _id(one, "RvslId") or f"{_id(message, 'GrpHdr/MsgId')}/{number}"
        reversal = pb.Amendment(
            reference=(original.is_transfer and reference_of(original)) or f"reversal {own_id}", amendment_id=own_id,
            identifiers=identifiers_of(original), amount_minor=amount_minor, currency=currency,
            detail=f"pacs.007 {text_at(one, 'RvslRsnInf/Rsn/Cd', 'RvslRsnInf/Rsn/Prtry')}".strip(),
        )  # fmt: skip
        reversals.append(reversal)
    return reversals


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
        _sender_ids(entry, "OrgnlTxRef/DbtrAgt"),
    )  # fmt: skip


def _sender_ids(entry: Element, path: str) -> tuple[tuple[str, str], ...]:
    ids = {
        "sender_bic": _id(entry, f"{path}/FinInstnId/BICFI", f"{path}/FinInstnId/BIC")[:8],  # without the branch
        "sender_member": _id(entry, f"{path}/FinInstnId/ClrSysMmbId/MmbId"),
        "sender_other": _id(entry, f"{path}/FinInstnId/Othr/Id"),
    }
    return tuple(one for one in ids.items() if one[1] not in ABSENT)


def _reason(element: Element) -> str:
    """Return all reason codes, separated by blanks."""
    return " ".join(filter(None, (text_at(one, "Rsn/Cd", "Rsn/Prtry") for one in element.findall("StsRsnInf"))))


def _account(transaction: Element, name: str) -> str:
    return text_at(transaction, f"{name}/Id/Othr/Id", f"{name}/Id/IBAN", f"{name}/Prxy/Id")[:_ID_LENGTH_MAX]


def _agent_ids(transaction: Element, name: str) -> frozenset[str]:
    paths = ("BICFI", "BIC", "ClrSysMmbId/MmbId", "Othr/Id")
    return frozenset(filter(None, (text_at(transaction, f"{name}/FinInstnId/{path}") for path in paths)))
