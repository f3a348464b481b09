"""This module reads ISO 20022 camt.053 bank statements.

The elements that it reads have the same names in every version.
"""

from __future__ import annotations

import re
from dataclasses import replace
from datetime import date
from decimal import Decimal
from xml.etree.ElementTree import Element, ParseError

from defusedxml import DefusedXmlException, ElementTree

from console.finance.bank.statement import TEXT_CHARACTERS_MAX, BankLine, Statement, account_form, check_line_count
from kibubu_client.amounts import whole_minor
from kibubu_client.currencies import CURRENCIES
from kibubu_process.saved_text import unicode_encoding
from kibubu_tables.problems import TableError, quoted
from kibubu_tables.text_files import decoded
from kibubu_tables.values import AMOUNT_MINOR_MAX, cleaned

STATEMENTS_MAX = 2_000  # in one file: enough for a year of daily statements of a few accounts
TAGS_MAX = 4_000_000  # more than a real statement file can contain
_AMOUNT = re.compile(r"\+?(?:[0-9]{1,18}(?:\.[0-9]{0,5})?|\.[0-9]{1,5})")
_DECLARATION = re.compile(r"""\s*<\?xml[^>]{0,200}?(?:encoding\s*=\s*["']([\w.-]+)["'][^>]{0,200})?\?>""")
_ENTRY, _STATEMENT = (re.compile(rf"<(?:[\w.-]{{1,40}}:)?{name}[\s>/]") for name in ("Ntry", "Stmt"))
_REFERENCES = ("Ref", "EndToEndId", "NtryRef", "AcctSvcrRef")  # the payer's own reference first
_WORDS = ("Nm", "Ustrd", "AddtlRmtInf", "AddtlTxInf", "AddtlNtryInf", *_REFERENCES, "InstrId", "TxId")
_OTHER_KINDS = {"BkToCstmrAcctRpt": "camt.052, an intraday report", "BkToCstmrDbtCdtNtfctn": "camt.054, a notification"}


def is_xml(content: bytes) -> bool:
    return content[:1_024].replace(b"\0", b"").lstrip(b"\xef\xbb\xbf\xff\xfe \t\r\n").startswith(b"<")


def read_camt(content: bytes) -> list[Statement]:
    """Return the file's statements, with their pages joined. Raises TableError."""
    root = _parsed(content)
    elements = [one for message in root.iter("BkToCstmrStmt") for one in message.findall("Stmt")]
    if not elements:
        other = next((f"is {kind}" for tag, kind in _OTHER_KINDS.items() if any(True for _ in root.iter(tag))), "")
        raise TableError(f"this XML {other or 'has no BkToCstmrStmt/Stmt'}: it must be a statement, camt.053")
    statements: list[Statement] = []
    for element in elements:
        try:
            statement, goes_on = _statement(element)
            statement.check()
        except TableError as error:
            raise TableError(f"Stmt {quoted(_text(element, 'Id'))}: {error}") from None
        if goes_on and statements and _is_next_page(statements[-1], statement):
            statements[-1] = _with_page(statements[-1], statement)
        else:
            statements.append(statement)
    return statements


def _parsed(content: bytes) -> Element:
    """Parse the XML and strip the namespaces, which differ by version.

    Size limits are checked first by counting, which takes a hundredth of the time of parsing.
    """
    text = _decoded(content)
    if text.count("<") > TAGS_MAX or len(_STATEMENT.findall(text)) > STATEMENTS_MAX:
        raise TableError(f"a file has at most {STATEMENTS_MAX:,} statements and {TAGS_MAX:,} tags")
    check_line_count(len(_ENTRY.findall(text)))
    try:
        root: Element = ElementTree.fromstring(text, forbid_dtd=True)
    except DefusedXmlException as error:
        raise TableError("this XML has a DOCTYPE, which camt.053 never has: is it a saved web page?") from error
    except (ParseError, ValueError) as error:
        raise TableError(f"this file is not valid XML: {error}") from error
    for element in root.iter():
        element.tag = element.tag.rpartition("}")[2]
    return root


def _decoded(content: bytes) -> str:
    """Decode the file, trying Unicode before the declared encoding.

    An editor that saves a file in another encoding leaves the declaration unchanged.
    """
    try:
        text = content.decode(unicode_encoding(content)).removeprefix("\ufeff")
    except UnicodeDecodeError:
        declared = _DECLARATION.match(content[:1_024].decode("latin-1"))
        encoding = (declared[1] or "").lower() if declared else ""
        try:
            text = decoded(content, encoding if encoding.startswith(("iso-8859-", "windows-")) else "")
        except TableError as error:
            raise TableError("this XML is not in UTF-8, nor in the encoding that it declares") from error
    declared = _DECLARATION.match(text)
    return "\n" * declared[0].count("\n") + text[declared.end() :] if declared else text


def _statement(element: Element) -> tuple[Statement, bool]:
    """Return a statement, and whether it continues an earlier page. Pages are linked by interim balances."""
    balances: dict[str, list[Element]] = {}
    for balance in element.findall("Bal"):
        code = _text(balance, "Tp/CdOrPrtry/Cd") or _text(balance, "Tp/CdOrPrtry/Prtry")
        balances.setdefault(code, []).append(balance)
    interim = balances.get("ITBD", [])
    openings = balances.get("OPBD") or balances.get("PRCD") or interim
    closings = balances.get("CLBD") or interim
    if not openings or not closings or openings[0] is closings[-1]:
        raise TableError("must have the balances OPBD or PRCD, and CLBD")
    opening, closing = openings[0], closings[-1]
    account = account_form(_text(element, "Acct/Id/IBAN") or _text(element, "Acct/Id/Othr/Id"))
    if not account:
        raise TableError("must name its account in Acct/Id")
    currency = _text(element, "Acct/Ccy") or next((one.get("Ccy", "") for one in closing.findall("Amt")), "")
    if currency not in CURRENCIES:
        raise TableError(f"Ccy: is {quoted(currency)}, and must be one of {', '.join(CURRENCIES)}")
    lines, last_day = _lines(element, currency), _day(closing, "Dt")
    is_of_the_one_before = openings is balances.get("PRCD")
    days = [last_day if is_of_the_one_before else _day(opening, "Dt"), last_day, *(line.day for line in lines)]
    ends = _signed(opening, currency), _signed(closing, currency)
    goes_on = openings is interim or _text(opening, "Tp/SubTp/Cd") == "INTM"
    return Statement(account, currency, min(days), max(days), *ends, lines), goes_on


def _is_next_page(one: Statement, page: Statement) -> bool:
    return (one.bank_account, one.currency, one.closing_minor) == (page.bank_account, page.currency, page.opening_minor)


def _with_page(one: Statement, page: Statement) -> Statement:
    one.lines.extend(page.lines)
    first_day, last_day = min(one.first_day, page.first_day), max(one.last_day, page.last_day)
    return replace(one, first_day=first_day, last_day=last_day, closing_minor=page.closing_minor)


def _lines(statement: Element, currency: str) -> list[BankLine]:
    """Return the booked entries. Pending and informational entries are not part of any balance."""
    lines = []
    for number, entry in enumerate(statement.findall("Ntry"), 1):
        if (_text(entry, "Sts") or _text(entry, "Sts/Cd")) not in ("PDNG", "INFO", "FUTR"):
            try:
                lines.append(_line(entry, currency))
            except TableError as error:
                raise TableError(f"Ntry {number}, {error}") from None
    return [line for line in lines if line.amount_minor]


def _line(entry: Element, currency: str) -> BankLine:
    """Return an entry as a line. The credit/debit indicator gives the direction of a reversal too."""
    found: dict[str, list[str]] = {tag: [] for tag in _WORDS}
    for element in entry.iter():
        if element.tag in found and (word := cleaned(element.text or "")) not in ("", "NOTPROVIDED", "NONREF"):
            found[element.tag].append(word)
    reference = next((word for tag in _REFERENCES for word in found[tag]), "")
    text = " ".join(dict.fromkeys(word for words in found.values() for word in words if word != reference))
    day = _day(entry, "ValDt" if entry.find("BookgDt") is None else "BookgDt")
    return BankLine(day, _signed(entry, currency), reference[:TEXT_CHARACTERS_MAX], text[:TEXT_CHARACTERS_MAX])


def _signed(element: Element, currency: str) -> int:
    text, side = _text(element, "Amt"), _text(element, "CdtDbtInd")
    minor = whole_minor(Decimal(text), CURRENCIES[currency].exponent) if _AMOUNT.fullmatch(text) else None
    if minor is None or minor > AMOUNT_MINOR_MAX:
        raise TableError(f"Amt: must be an amount in {currency}, is {quoted(text)}")
    if (named := element.findall("Amt")[0].get("Ccy", currency)) != currency:
        raise TableError(f"Amt: must be in {currency}, is in {quoted(named)}")
    if side not in ("CRDT", "DBIT"):
        raise TableError(f"CdtDbtInd: must be CRDT or DBIT, is {quoted(side)}")
    return minor if side == "CRDT" else -minor


def _day(element: Element, name: str) -> date:
    """Return the date as the bank wrote it, without converting time zones."""
    text = _text(element, f"{name}/Dt") or _text(element, f"{name}/DtTm")
    try:
        return date.fromisoformat(text[:10])
    except ValueError:
        raise TableError(f"{name}: must be a day such as 2027-01-31, is {quoted(text)}") from None


def _text(element: Element, path: str) -> str:
    """Return the text at a path, or "". Walking it step by step is several times as fast as ElementTree's paths."""
    for tag in path.split("/"):
        if (child := element.find(tag)) is None:
            return ""
        element = child
    return (element.text or "").strip()
