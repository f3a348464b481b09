"""Reads the partner's messages, including the deposits and debits on the trust accounts in a camt.054 notification.

The elements that are read have the same names in all current versions.

Each function raises MessageError if the message as a whole is unusable.
"""

from __future__ import annotations

import hashlib
import re
import time
from collections.abc import Collection
from datetime import date
from typing import NamedTuple
from xml.etree.ElementTree import Element

from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.staff.v1 import staff_pb2

from connectors.iso20022.documents import Document, MessageError, money_at, text_at
from connectors.iso20022.writing import ABSENT, Holder, Original, Status, original_of
from kibubu_client import bank_references
from kibubu_client.bank_references import CHEQUE, REVERSAL, kind_of_line, normalise, terms_of_entry
from kibubu_client.currencies import CURRENCIES

ENTRIES_MAX = 1_000  # transactions in one message
ENQUIRIES_MAX = 20
REASONS_MAX = 100  # for one status
_ID_LENGTH_MAX = 36
_PAYMENT_ID = re.compile(r"[0-9a-fA-F]{32}")

_TEXT_LENGTH_MAX, _REFERENCE_LENGTH_MAX = 140, 35
_DOUBTS = {"": staff_pb2.DOUBT_UNSPECIFIED, CHEQUE: staff_pb2.DOUBT_CHEQUE, REVERSAL: staff_pb2.DOUBT_REVERSAL}
_NO_GROUP = Original()
_ZERO = re.compile(r"0+(\.0*)?")


class CreditTransfer(NamedTuple):
    original: Original
    creditor_agent_ids: frozenset[str]
    incoming: pb.Incoming
    entry: Element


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
    return _first_given(original.transaction_id, original.uetr)


def _first_given(*ids: str) -> str:
    return next((one for one in ids if one not in ABSENT), "")


def read_statuses(document: Document) -> list[Status]:
    """Read a pacs.002. A transaction without a status has that of its group."""
    groups = [
        Status(_original(one), text_at(one, "GrpSts"), _reason(one))
        for one in _entries(document.message, "OrgnlGrpInfAndSts")
    ]
    statuses = []
    for one in _entries(document.message, "TxInfAndSts"):
        group, reason = _group_of(_original(one), groups), _reason(one)
        whole = groups[0] if len(groups) == 1 else group  # A scheme may have replaced the group's message ID.
        if whole.code == "RJCT" or not reason:  # The group's reason may be that the whole message is a duplicate.
            reason = " ".join(dict.fromkeys(f"{reason} {whole.reason}".split()))
        code, reference = text_at(one, "TxSts") or group.code, text_at(one, "AcctSvcrRef", "ClrSysRef")
        statuses.append(Status(_original(one, group.original), code, reason, reference))
    return statuses or groups


def _group_of(original: Original, groups: list[Status]) -> Status:
    """Return the status of the one message that contained a transaction, or else an empty status."""
    if original.message_id not in ABSENT:
        named = [one for one in groups if one.original.message_id == original.message_id]
        groups = named or [one for one in groups if one.original.message_id in ABSENT]
    elif len(groups) > 1 and (payment_id := payment_id_of(original)):  # Our own MsgId is the payment's ID.
        groups = [one for one in groups if one.original.message_id.lower() == payment_id.hex()]
    return groups[0] if len(groups) == 1 else Status(_NO_GROUP, "")


def read_status_requests(document: Document) -> list[Original]:
    """Read a pacs.028."""
    groups = document.message.findall("OrgnlGrpInf")
    group = _original(groups[0]) if len(groups) == 1 else _NO_GROUP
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
        transfers.append(CreditTransfer(original, _agent_ids(one, "CdtrAgt"), incoming, one))
    return transfers


def fingerprint_of(document: Document, number: int, transfer: CreditTransfer) -> str:
    """Return what identifies the transfer at this place in a pacs.008, and stays the same if the message is resent."""
    settled = text_at(document.message, "GrpHdr/IntrBkSttlmDt")
    texts = [settled, transfer.incoming.currency, *filter(None, map(str.strip, transfer.entry.itertext()))]
    if not reference_of(transfer.original):  # Only its message and its place then tell it from an equal transfer.
        message = _first_given(transfer.original.message_id, text_at(document.message, "GrpHdr/CreDtTm"))
        texts += message, str(number)
    return hashlib.sha256("\0".join(texts).encode()).hexdigest()[:16].upper()


def summary_of(transfer: CreditTransfer) -> str:
    """Return what staff need to find a transfer at the bank, with its amount as the sender wrote it."""
    original, _, incoming, entry = transfer
    amount = f"{incoming.currency[:3]} {text_at(entry, 'IntrBkSttlmAmt')[:24]}"
    sender = next((one for _, one in original.sender_ids), "an unnamed bank")
    named = _first_given(reference_of(original), original.end_to_end_id, original.message_id)
    return f"{amount} for {incoming.payee} from {sender}, ID {named}"


def read_returns(document: Document) -> list[Return]:
    """Read a pacs.004."""
    message, returns = document.message, []
    group = _original(message)
    for number, one in enumerate(_counted(message, "TxInf"), 1):
        original, (amount_minor, currency) = _original(one, group), money_at(one, "RtrdIntrBkSttlmAmt")
        if not amount_minor:
            raise MessageError(f"TxInf {number}, RtrdIntrBkSttlmAmt: must be a positive amount in a known currency")
        if not (return_id := _first_given(_id(one, "RtrId"))) and not _id(message, "GrpHdr/MsgId"):
            raise MessageError(f"TxInf {number}: must have a RtrId")
        named = _first_given(original.end_to_end_id, original.transaction_id, original.uetr, original.message_id)
        incoming = pb.Incoming(
            reference=f"return {return_id or _id(message, 'GrpHdr/MsgId') + f'/{number}'} of {named}".strip(),
            amount_minor=amount_minor, currency=currency, payer_name=f"Return of {named}",
        )  # fmt: skip
        returns.append(Return(original, text_at(one, "RtrRsnInf/Rsn/Cd", "RtrRsnInf/Rsn/Prtry"), incoming))
    return returns


def read_reversals(document: Document) -> list[pb.Amendment]:
    """Read a pacs.007. A reversal that names no transfer, such as that of a whole group, goes to staff."""
    message, reversals = document.message, []
    group = _original(message)
    is_group = message.find("TxInf") is None
    path = "GrpHdr/TtlRvsdIntrBkSttlmAmt" if is_group else "RvsdIntrBkSttlmAmt"
    for number, one in enumerate([message] if is_group else _counted(message, "TxInf"), 1):
        original, (amount_minor, currency) = _original(one, group), money_at(one, path)
        if not amount_minor:
            raise MessageError(f"TxInf {number}, {path}: must be a positive amount in a known currency")
        own_id = _first_given(_id(one, "RvslId"), f"{_id(message, 'GrpHdr/MsgId')}/{number}")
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


def _original(entry: Element, group: Original = _NO_GROUP) -> Original:
    """Return the identifiers in a transaction's or a group's entry."""
    return Original(
        _id(entry, "OrgnlGrpInf/OrgnlMsgId", "OrgnlMsgId") or group.message_id,
        _id(entry, "OrgnlGrpInf/OrgnlMsgNmId", "OrgnlMsgNmId") or group.version,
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
    codes = (text_at(one, "Rsn/Cd", "Rsn/Prtry") for one in _entries(element, "StsRsnInf", REASONS_MAX))
    return " ".join(code[:_ID_LENGTH_MAX] for code in codes if code)


def _account(transaction: Element, name: str) -> str:
    return text_at(transaction, f"{name}/Id/Othr/Id", f"{name}/Id/IBAN", f"{name}/Prxy/Id")[:_ID_LENGTH_MAX]


def _agent_ids(transaction: Element, name: str) -> frozenset[str]:
    paths = ("BICFI", "BIC", "ClrSysMmbId/MmbId", "Othr/Id")
    return frozenset(filter(None, (text_at(transaction, f"{name}/FinInstnId/{path}") for path in paths)))


class Deposit(NamedTuple):
    incoming: pb.Incoming
    transaction_id: str  # The same money may have been booked under it, if it came in a pacs.008.


def read_deposits(document: Document, trust_accounts: Collection[str]) -> tuple[list[Deposit], list[pb.Amendment]]:
    """Return the booked credits and debits on the trust accounts in a camt.054. Raises MessageError.

    A deposit is identified by the bank's own reference, AcctSvcrRef, which the statement repeats. A reference that the
    depositor chooses would not do: two deposits with the same one would issue e-money only once.
    """
    accounts, deposits, debits = {*map(normalise, trust_accounts)} - {""}, list[Deposit](), list[pb.Amendment]()
    for notification in document.message.findall("Ntfctn"):
        account = text_at(notification, "Acct/Id/IBAN", "Acct/Id/Othr/Id")[:_TEXT_LENGTH_MAX]
        is_listed = normalise(account) in accounts
        if not (is_listed or any(bank_references.is_same_account(account, one) for one in trust_accounts)):
            continue
        for number, entry in enumerate(notification.findall("Ntry"), 1):
            if text_at(entry, "Sts/Cd", "Sts") != "BOOK" or _ZERO.fullmatch(text_at(entry, "Amt")):
                continue
            try:
                found = _lines(entry, account, f"{text_at(notification, 'Id')} {number}")
            except ValueError as error:
                raise MessageError(f"Ntry {number}, {error}") from None
            if text_at(entry, "CdtDbtInd") == "CRDT":
                deposits += found
                for line in (one.incoming.bank_line for one in found if not is_listed):
                    line.doubt = line.doubt or staff_pb2.DOUBT_UNLISTED_ACCOUNT
            else:
                debits += (_debit(one.incoming) for one in found)
            if len(deposits) + len(debits) > ENTRIES_MAX:
                raise MessageError(f"a notification has at most {ENTRIES_MAX} payments")
    return deposits, debits


def hold(incoming: pb.Incoming, doubt: staff_pb2.Doubt.ValueType) -> None:
    """Leave a credit to staff. Release 0.3.0 ignores the doubt, so the text must no longer name an account."""
    incoming.bank_line.doubt, incoming.payee = doubt, f"({incoming.payee})"


def _lines(entry: Element, account: str, place: str) -> list[Deposit]:
    """Return an entry's payments, each with what makes it provisional. Raises ValueError."""
    amount_minor, currency = money_at(entry, "Amt")
    if not amount_minor or text_at(entry, "CdtDbtInd") not in ("CRDT", "DBIT"):
        raise ValueError("Amt and CdtDbtInd: must be an amount in a known currency, and CRDT or DBIT")
    booked = text_at(entry, "BookgDt/Dt", "BookgDt/DtTm")[:10]
    try:
        day = date.fromisoformat(booked) if booked else CURRENCIES[currency].clock.date_of(time.time_ns())
    except ValueError:
        raise ValueError("BookgDt: must be a day such as 2027-01-31") from None
    kind, value_day = terms_of_entry(entry, day)
    kind = kind or kind_of_line(text_at(entry, "AddtlNtryInf"), *(one.text or "" for one in entry.iter("AddtlTxInf")))
    found = _deposits(entry, _reference(entry, "AcctSvcrRef"))
    line = staff_pb2.BankLine(
        bank_account=account, day=booked, value_day=str(value_day or ""), batch_minor=amount_minor * (len(found) > 1),
        doubt=_DOUBTS[kind],
    )  # fmt: skip
    for part, (incoming, _) in enumerate(found):
        incoming.bank_line.CopyFrom(line)
        if not bank_references.bank_key(incoming.reference):
            digest = hashlib.sha256(f"{place} {part}".encode() + incoming.SerializeToString(deterministic=True))
            incoming.reference = f"NOREF{digest.hexdigest()[:16].upper()}"
            hold(incoming, staff_pb2.DOUBT_NO_BANK_REFERENCE)
    return found


def _debit(line: pb.Incoming) -> pb.Amendment:
    return pb.Amendment(
        reference=line.reference, is_trust_deposit=True, amount_minor=line.amount_minor, currency=line.currency,
        amendment_id=f"{line.reference} {line.bank_line.day}".strip(), bank_line=line.bank_line,
        detail=f"debit on the trust account {line.bank_line.bank_account}",
    )  # fmt: skip


def _deposits(entry: Element, reference: str) -> list[Deposit]:
    """Return a deposit for each payment of an entry, or one without a payee if the payments do not add up to it."""
    amount_minor, currency = money_at(entry, "Amt")
    details = [one for group in entry.findall("NtryDtls") for one in group.findall("TxDtls")]
    if len(details) <= 1:
        detail = details[0] if details else Element("none")
        is_batch = text_at(entry, "NtryDtls/Btch/NbOfTxs") not in ("", "1")
        is_whole = not is_batch and _money_of(detail) in ((0, ""), (amount_minor, currency))
        reference = reference or _reference(detail, "Refs/AcctSvcrRef")
        text = _payee_text(detail) or text_at(entry, "AddtlNtryInf")
        return [_deposit(detail, reference, amount_minor, currency, text if is_whole else "")]
    amounts = [*map(_money_of, details)]
    are_alike = all(text_at(one, "CdtDbtInd") in ("", text_at(entry, "CdtDbtInd")) for one in details)
    are_usable = all(minor and letters == currency for minor, letters in amounts)
    if not (are_alike and are_usable and sum(minor for minor, _ in amounts) == amount_minor):
        return [_deposit(Element("none"), reference, amount_minor, currency, "")]
    references = bank_references.references_of_parts(
        reference, [_reference(one, "Refs/AcctSvcrRef") for one in details]
    )
    return [
        _deposit(one, own, minor, currency, _payee_text(one), reference)
        for one, own, (minor, _) in zip(details, references, amounts, strict=True)
    ]


def _deposit(detail: Element, reference: str, amount_minor: int, currency: str, text: str, batch: str = "") -> Deposit:
    payer_name = text_at(detail, "RltdPties/Dbtr/Pty/Nm", "RltdPties/Dbtr/Nm")
    payer_account = text_at(detail, "RltdPties/DbtrAcct/Id/IBAN", "RltdPties/DbtrAcct/Id/Othr/Id")
    incoming = pb.Incoming(
        reference=reference, amount_minor=amount_minor, currency=currency, payee=text[:_TEXT_LENGTH_MAX],
        payer_name=payer_name[:_TEXT_LENGTH_MAX], payer_account=payer_account[:_TEXT_LENGTH_MAX], is_trust_deposit=True,
        batch_reference=batch,
    )  # fmt: skip
    return Deposit(incoming, _reference(detail, "Refs/TxId"))


def _money_of(detail: Element) -> tuple[int, str]:
    return money_at(detail, "Amt" if detail.find("Amt") is not None else "AmtDtls/TxAmt/Amt")


def _payee_text(detail: Element) -> str:
    return text_at(detail, "RmtInf/Strd/CdtrRefInf/Ref", "RmtInf/Ustrd", "AddtlTxInf")


def _reference(element: Element, path: str) -> str:
    text = text_at(element, path)
    is_usable = len(text) <= _REFERENCE_LENGTH_MAX and text.isprintable() and normalise(text) not in ABSENT
    return text if is_usable else ""
