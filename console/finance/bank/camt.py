"""Statements as ISO 20022 camt.053, of any version: the elements that are read here have kept their names."""

from __future__ import annotations

import re
from datetime import date
from decimal import Decimal
from xml.etree.ElementTree import Element, ParseError

from defusedxml import DefusedXmlException, ElementTree

from console.finance.bank.statement import TEXT_CHARACTERS_MAX, BankLine, Statement, account_form
from kibubu_client.amounts import whole_minor
from kibubu_client.currencies import CURRENCIES
from kibubu_tables.problems import TableError, quoted
from kibubu_tables.values import AMOUNT_MINOR_MAX, cleaned

_AMOUNT = re.compile(r"[0-9]{1,18}(?:\.[0-9]{0,5})?|\.[0-9]{1,5}")
_REFERENCES = ("CdtrRefInf/Ref", "EndToEndId", "NtryRef", "AcctSvcrRef")  # the payer's own first
_WORDS = ("Dbtr//Nm", "Cdtr//Nm", "Ustrd", "AddtlNtryInf", *_REFERENCES)


def is_xml(content: bytes) -> bool:
    return content[:64].replace(b"\0", b"").lstrip(b"\xef\xbb\xbf\xff\xfe \t\r\n").startswith(b"<")


def read_camt(content: bytes) -> list[Statement]:
    """Raises TableError."""
    try:
        root = ElementTree.fromstring(content.lstrip(b" \t\r\n"), forbid_dtd=True)
    except (ParseError, DefusedXmlException, ValueError, LookupError) as error:
        raise TableError(f"this is no XML that can be read: {error}") from error
    statements = _all(root, ".//BkToCstmrStmt/Stmt")
    if not statements:
        raise TableError("this XML has no BkToCstmrStmt: it must be a statement of the kind camt.053")
    return [_statement(one) for one in statements]


def _statement(element: Element) -> Statement:
    balances = {_text(one, "Tp/CdOrPrtry/Cd"): one for one in _all(element, "Bal")}
    opening, closing = balances.get("OPBD", balances.get("PRCD")), balances.get("CLBD")
    account = account_form(_text(element, "Acct/Id/IBAN") or _text(element, "Acct/Id/Othr/Id"))
    if opening is None or closing is None or not account:
        raise TableError("Stmt: must have Acct/Id, and the balances OPBD or PRCD, and CLBD")
    currency = _text(element, "Acct/Ccy") or next((one.get("Ccy", "") for one in _all(closing, "Amt")), "")
    if currency not in CURRENCIES:
        raise TableError(f"Ccy: must be one of {', '.join(CURRENCIES)}, is {quoted(currency)}")
    booked = (one for one in _all(element, "Ntry") if (_text(one, "Sts/Cd") or _text(one, "Sts")) == "BOOK")
    lines, last_day = [_line(one, currency) for one in booked], _day(closing, "Dt")
    first_day = _day(opening, "Dt") if "OPBD" in balances else last_day  # PRCD is of the statement before
    days = [first_day, last_day, *(line.day for line in lines)]
    return Statement(
        account, currency, min(days), max(days), _signed(opening, currency), _signed(closing, currency), lines
    )


def _line(entry: Element, currency: str) -> BankLine:
    """The indicator of a reversal is its direction, too."""
    references = (_text(entry, f".//{path}") for path in _REFERENCES)
    reference = next((one for one in references if one not in ("", "NOTPROVIDED")), "")
    words = dict.fromkeys(cleaned(one.text or "") for path in _WORDS for one in _all(entry, f".//{path}"))
    text = " ".join(word for word in words if word not in (reference, "NOTPROVIDED"))
    day = _day(entry, "BookgDt" if _all(entry, "BookgDt") else "ValDt")
    return BankLine(day, _signed(entry, currency), reference[:TEXT_CHARACTERS_MAX], text[:TEXT_CHARACTERS_MAX])


def _signed(element: Element, currency: str) -> int:
    text, side = _text(element, "Amt"), _text(element, "CdtDbtInd")
    minor = whole_minor(Decimal(text), CURRENCIES[currency].exponent) if _AMOUNT.fullmatch(text) else None
    if minor is None or minor > AMOUNT_MINOR_MAX or _all(element, "Amt")[0].get("Ccy", currency) != currency:
        raise TableError(f"Amt: must be an amount in {currency}, is {quoted(text)}")
    if side not in ("CRDT", "DBIT"):
        raise TableError(f"CdtDbtInd: must be CRDT or DBIT, is {quoted(side)}")
    return minor if side == "CRDT" else -minor


def _day(element: Element, name: str) -> date:
    text = _text(element, f"{name}/Dt") or _text(element, f"{name}/DtTm")
    try:
        return date.fromisoformat(text[:10])
    except ValueError:
        raise TableError(f"{name}: must be a day, is {quoted(text)}") from None


def _all(element: Element, path: str) -> list[Element]:
    """In whatever namespace."""
    return element.findall(re.sub(r"[A-Za-z]+", r"{*}\g<0>", path))


def _text(element: Element, path: str) -> str:
    return next((cleaned(one.text or "") for one in _all(element, path)), "")
