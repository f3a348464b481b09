"""Reads the deposits and debits on the trust accounts from a camt.054 notification.

A deposit is identified by the bank's own reference, AcctSvcrRef, which the statement repeats. A reference that the
depositor chooses would not do: two deposits with the same one would issue e-money only once.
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
from connectors.iso20022.reading import ABSENT, ENTRIES_MAX
from kibubu_client.bank_references import (
    CHEQUE,
    REVERSAL,
    is_same_account,
    kind_of_line,
    normalise,
    references_of_parts,
    terms_of_entry,
)
from kibubu_client.currencies import CURRENCIES

_TEXT_LENGTH_MAX, _REFERENCE_LENGTH_MAX = 140, 35
_DOUBTS = {"": staff_pb2.DOUBT_UNSPECIFIED, CHEQUE: staff_pb2.DOUBT_CHEQUE, REVERSAL: staff_pb2.DOUBT_REVERSAL}
_ZERO = re.compile(r"0+(\.0*)?")


class Deposit(NamedTuple):
    incoming: pb.Incoming
    transaction_id: str  # The same money may have been booked under it, if it came in a pacs.008.


def read_deposits(document: Document, trust_accounts: Collection[str]) -> tuple[list[Deposit], list[pb.Amendment]]:
    """Return the booked credits and the booked debits. Raises MessageError."""
    accounts, deposits, debits = {*map(normalise, trust_accounts)} - {""}, list[Deposit](), list[pb.Amendment]()
    for notification in document.message.findall("Ntfctn"):
        account = text_at(notification, "Acct/Id/IBAN", "Acct/Id/Othr/Id")[:_TEXT_LENGTH_MAX]
        is_listed = normalise(account) in accounts
        if not (is_listed or any(is_same_account(account, one) for one in trust_accounts)):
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
        if not incoming.reference:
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
    references = references_of_parts(reference, [_reference(one, "Refs/AcctSvcrRef") for one in details])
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
