"""Reads the deposits on the trust accounts from a camt.054 notification.

A deposit is identified by the bank's own reference, AcctSvcrRef, which the statement repeats. A reference that the
depositor chooses would not do: two deposits with the same one would issue e-money only once.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple
from xml.etree.ElementTree import Element

from kibubu.rails.v1 import rails_pb2 as pb

from connectors.iso20022.documents import Document, MessageError, money_at, text_at
from connectors.iso20022.reading import ABSENT, ENTRIES_MAX
from kibubu_client.bank_references import normalise, references_of_parts

_TEXT_LENGTH_MAX, _REFERENCE_LENGTH_MAX = 140, 35


class Deposit(NamedTuple):
    incoming: pb.Incoming
    transaction_id: str  # The same money may have been booked under it, if it came in a pacs.008.


def read_deposits(document: Document, trust_accounts: Collection[str]) -> tuple[list[Deposit], list[str]]:
    """Return the booked credits, and a description of each entry that staff must book by hand. Raises MessageError."""
    accounts, deposits, problems = {*map(normalise, trust_accounts)} - {""}, list[Deposit](), list[str]()
    for notification in document.message.findall("Ntfctn"):
        if normalise(text_at(notification, "Acct/Id/IBAN", "Acct/Id/Othr/Id")[:_TEXT_LENGTH_MAX]) not in accounts:
            continue
        for entry in notification.findall("Ntry"):
            if text_at(entry, "Sts/Cd", "Sts") != "BOOK":
                continue
            reference = _reference(entry, "AcctSvcrRef")
            if text_at(entry, "RvslInd") in ("true", "1"):
                problems.append(f"the entry {reference!r} reverses an earlier one")
            elif text_at(entry, "CdtDbtInd") == "CRDT":
                found = _deposits(entry, reference)
                if all(one.incoming.reference and one.incoming.amount_minor for one in found):
                    deposits += found
                else:
                    problems.append(f"the credit {reference!r} lacks a usable AcctSvcrRef or amount")
            if len(deposits) + len(problems) > ENTRIES_MAX:
                raise MessageError(f"a notification has at most {ENTRIES_MAX} credits")
    return deposits, problems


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
    are_credits = all(text_at(one, "CdtDbtInd") in ("", "CRDT") for one in details)
    are_usable = all(minor and letters == currency for minor, letters in amounts)
    if not (are_credits and are_usable and sum(minor for minor, _ in amounts) == amount_minor):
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
