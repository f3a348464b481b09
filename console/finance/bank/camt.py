"""This module reads ISO 20022 camt.053 bank statements.

The elements that it reads have the same names in every version.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from datetime import date
from decimal import Decimal
from xml.etree.ElementTree import Element, ParseError

from defusedxml import DefusedXmlException, ElementTree

from console.finance.bank.statement import (
    STATEMENTS_MAX,
    TEXT_CHARACTERS_MAX,
    BankLine,
    Page,
    Statement,
    account_form,
    check_line_count,
)
from kibubu_client.amounts import whole_minor
from kibubu_client.bank_references import references_of_parts, terms_of_entry
from kibubu_client.currencies import CURRENCIES
from kibubu_client.operator import CURRENCY_RULE
from kibubu_shared.process.saved_text import unicode_encoding
from kibubu_shared.tables.problems import TableError, quoted
from kibubu_shared.tables.text_files import decoded
from kibubu_shared.tables.values import AMOUNT_MINOR_MAX, cleaned

TAGS_MAX = 4_000_000  # more than a real statement file can contain
_AMOUNT = re.compile(r"\+?(?:[0-9]{1,18}(?:\.[0-9]{0,5})?|\.[0-9]{1,5})")
_DECLARATION = re.compile(r"""\s*<\?xml[^>]{0,200}?(?:encoding\s*=\s*["']([\w.-]+)["'][^>]{0,200})?\?>""")
_ENTRY, _STATEMENT = (re.compile(rf"<(?:[\w.-]{{1,40}}:)?{name}[\s>/]") for name in ("Ntry", "Stmt"))
_REFERENCES = ("Ref", "EndToEndId", "NtryRef", "AcctSvcrRef")  # the payer's own reference first
# The bank's own reference comes first, so that a cut never removes it: float is issued under it.
_WORDS = ("AcctSvcrRef", "Nm", "Ustrd", "AddtlRmtInf", "AddtlTxInf", "AddtlNtryInf", *_REFERENCES, "InstrId", "TxId")
_OTHER_KINDS = {"BkToCstmrAcctRpt": "camt.052, an intraday report", "BkToCstmrDbtCdtNtfctn": "camt.054, a notification"}


def is_xml(content: bytes) -> bool:
    return content[:1_024].replace(b"\0", b"").lstrip(b"\xef\xbb\xbf\xff\xfe \t\r\n").startswith(b"<")


def camt_pages(content: bytes) -> list[Page]:
    """Return the file's statements, or their pages, each checked against its balances. Raises TableError."""
    root = _parsed(content)
    elements = [one for message in root.iter("BkToCstmrStmt") for one in message.findall("Stmt")]
    if not elements:
        other = next((f"is {kind}" for tag, kind in _OTHER_KINDS.items() if any(True for _ in root.iter(tag))), "")
        raise TableError(f"this XML {other or 'has no BkToCstmrStmt/Stmt'}: it must be a statement, camt.053")
    pages = []
    for element in elements:
        try:
            pages.append(_page(element))
            pages[-1].statement.check()
        except TableError as error:
            raise TableError(f"Stmt {quoted(_text(element, 'Id'))}: {error}") from None
    return pages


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


def _page(element: Element) -> Page:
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
        raise TableError(f"Ccy: is {quoted(currency)}, and must be {CURRENCY_RULE}")
    lines, last_day = _lines(element, currency), _day(closing, "Dt")
    opens_on_earlier_day = openings is balances.get("PRCD")
    days = [last_day if opens_on_earlier_day else _day(opening, "Dt"), last_day, *(line.day for line in lines)]
    ends = _signed(opening, currency), _signed(closing, currency)
    continues_earlier = openings is interim or _text(opening, "Tp/SubTp/Cd") == "INTM"
    # A file that ends at an interim balance is accepted, because some banks send each page as a file of its own.
    is_partial = closings is interim or _text(closing, "Tp/SubTp/Cd") == "INTM"
    statement = Statement(account, currency, min(days), max(days), *ends, lines, is_partial)
    return Page(statement, continues_earlier, is_continued=False)


def _lines(statement: Element, currency: str) -> list[BankLine]:
    """Return the booked entries. Pending and informational entries are not part of any balance."""
    lines = []
    for number, entry in enumerate(statement.findall("Ntry"), 1):
        if (_text(entry, "Sts") or _text(entry, "Sts/Cd")) not in ("PDNG", "INFO", "FUTR"):
            try:
                lines.append(_with_terms(_line(entry, currency), entry))
            except (TableError, ValueError) as error:
                raise TableError(f"Ntry {number}, {error}") from None
    return [line for line in lines if line.amount_minor]


def _line(entry: Element, currency: str) -> BankLine:
    """Return an entry as a line. The credit/debit indicator gives the direction of a reversal too."""
    day = _day(entry, "ValDt" if entry.find("BookgDt") is None else "BookgDt")
    amount_minor, payments = _signed(entry, currency), entry.findall("NtryDtls/TxDtls")
    entry_reference, of_payments = _bank_reference(entry), [_bank_reference(one, "Refs/") for one in payments]
    if len(payments) < 2:
        own = entry_reference or "".join(of_payments)
        return BankLine(day, amount_minor, *_words(entry, entry.iter()), bank_reference=own)
    # The reference of one payment must not match the whole batch.
    reference, text = _words(entry, entry)
    amounts_minor = [_payment_minor(one, _text(entry, "CdtDbtInd"), currency) for one in payments]
    if not all(amounts_minor) or sum(amounts_minor) != amount_minor:  # for example, the bank has deducted a charge
        return BankLine(day, amount_minor, reference, text, bank_reference=entry_reference)
    parts, part_references = [], references_of_parts(entry_reference, of_payments)
    for payment, minor, own in zip(payments, amounts_minor, part_references, strict=True):
        own_reference, own_text = _words(payment, payment.iter())
        if own != _bank_reference(payment, "Refs/"):
            own_text = f"{own} {own_text}".strip()[:TEXT_CHARACTERS_MAX]
        parts.append(BankLine(day, minor, own_reference, own_text, bank_reference=own))
    return BankLine(day, amount_minor, reference, text, tuple(parts), entry_reference)


def _with_terms(line: BankLine, entry: Element) -> BankLine:
    kind, value_day = terms_of_entry(entry, line.day)
    parts = tuple(one._replace(kind=kind, value_day=value_day) for one in line.parts)
    return line._replace(parts=parts, is_iso=True, kind=kind, value_day=value_day)


def _bank_reference(element: Element, parent: str = "") -> str:
    return "".join(_texts(element.findall(f"{parent}AcctSvcrRef")[:1], ("AcctSvcrRef",)))


def _words(whole: Element, identifying: Iterable[Element]) -> tuple[str, str]:
    """Return the best reference among the `identifying` elements, and all the other text in `whole`."""
    reference = next(iter(_texts(identifying, _REFERENCES)), "")
    text = " ".join(dict.fromkeys(word for word in _texts(whole.iter(), _WORDS) if word != reference))
    return reference[:TEXT_CHARACTERS_MAX], text[:TEXT_CHARACTERS_MAX]


def _texts(elements: Iterable[Element], tags: Sequence[str]) -> list[str]:
    found: dict[str, list[str]] = {tag: [] for tag in tags}
    for element in elements:
        if element.tag in found and (word := cleaned(element.text or "")) not in ("", "NOTPROVIDED", "NONREF"):
            found[element.tag].append(word)
    return [word for words in found.values() for word in words]


def _payment_minor(payment: Element, side_of_entry: str, currency: str) -> int:
    """Return the signed amount of one payment of a batch, or 0 if it is not stated in the account's currency."""
    side = _text(payment, "CdtDbtInd") or side_of_entry
    for path in ("Amt", "AmtDtls/TxAmt/Amt", "AmtDtls/InstdAmt/Amt"):
        amount = payment.find(path)
        if amount is not None and amount.get("Ccy", currency) == currency:
            return (_minor((amount.text or "").strip(), currency) or 0) * {"CRDT": 1, "DBIT": -1}.get(side, 0)
    return 0


def _minor(text: str, currency: str) -> int | None:
    minor = whole_minor(Decimal(text), CURRENCIES[currency].exponent) if _AMOUNT.fullmatch(text) else None
    return None if minor is None or minor > AMOUNT_MINOR_MAX else minor


def _signed(element: Element, currency: str) -> int:
    text, side = _text(element, "Amt"), _text(element, "CdtDbtInd")
    if (minor := _minor(text, currency)) is None:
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
