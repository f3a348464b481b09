"""Compares bank references and account numbers in every spelling, and recognises lines that are not final."""

from __future__ import annotations

import hashlib
import re
import unicodedata
from collections.abc import Sequence
from datetime import date, timedelta
from xml.etree.ElementTree import Element

BYTES_MAX = 32  # the size of a transfer's narrative
_HASH_DIGITS = 12
# Cyrillic and Greek capitals that look like Latin ones
_LOOK_ALIKES = str.maketrans(
    "\u0410\u0412\u0415\u041a\u041c\u041d\u041e\u0420\u0421\u0422\u0423\u0425\u0405\u0406\u0408"
    "\u0391\u0392\u0395\u0396\u0397\u0399\u039a\u039c\u039d\u039f\u03a1\u03a4\u03a5\u03a7",
    "ABEKMHOPCTYXSIJABEZHIKMNOPTYX",
)
_FILLERS = "\u115f\u1160"  # Unicode counts these invisible characters as letters.
# In the normal form, and possibly with the ending that `references_of_parts` adds
_PLACEHOLDER = re.compile(r"(0*|NA|NONE|NULL|NON?REF|NOT(PROVIDED|AVAILABLE)|UNKNOWN)(PART[0-9]+)?")
CHEQUE, REVERSAL = "cheque", "reversal"
# Words of a line's text, and the transaction codes of ISO 20022 and MT940
_KINDS = {
    REVERSAL: re.compile(
        r"\b(revers(al|ed)|unpaid|bounced|dishonou?red|impay[eé]|extourne|estorno|UPCQ|CQRV|RRTN|NRTI)\b", re.I
    ),
    CHEQUE: re.compile(r"\b(ch[eè]ques?|chq|hundi|RCHQ|CCHQ|BCHQ|CHKD|DRFT|NCHK)(?![a-z])", re.I),
}
_IBAN = re.compile(r"[A-Z]{2}[0-9]{2}[A-Z0-9]{11,30}")
_ACCOUNT = re.compile(r"(?:(?P<bank>[A-Z]{6})[A-Z0-9]{2})?[A-Z]*0*(?P<number>[0-9]{5,})(?:[A-Z]{3})?")


def normalise(reference: str) -> str:
    """Return the reference's letters and digits in upper case and without accents: `ft 2636/0-qx` gives FT26360QX.

    The result has at most 32 bytes, because the end of a longer one is replaced by a hash. It is "" if the reference
    has no letter or digit.
    """
    folded = unicodedata.normalize("NFKD", unicodedata.normalize("NFKD", reference).casefold().upper())
    kept = (one for one in folded.translate(_LOOK_ALIKES) if one.isalnum() and one not in _FILLERS)
    whole = "".join(str(unicodedata.digit(one, one)) for one in kept).encode()
    if len(whole) <= BYTES_MAX:
        return whole.decode()
    start = whole[: BYTES_MAX - _HASH_DIGITS].decode(errors="ignore")
    return start + hashlib.sha256(whole).hexdigest()[:_HASH_DIGITS].upper()


def bank_key(reference: str) -> str:
    """Return the normal form of a bank's own reference, or "" for a placeholder such as N/A."""
    return "" if _PLACEHOLDER.fullmatch(key := normalise(reference)) else key


def references_of_parts(entry_reference: str, own_references: Sequence[str]) -> list[str]:
    """Return the reference of each payment in a batch entry: its own if all are distinct, or else one by position.

    The connector and the console must agree on these, or a notified deposit could be issued again from the statement.
    """
    if len({*map(normalise, own_references)} - {"", normalise(entry_reference)}) == len(own_references):
        return [*own_references]
    return [entry_reference and f"{entry_reference}/part {number}" for number in range(1, len(own_references) + 1)]


def is_same_account(one: str, other: str) -> bool:
    """Return whether two names can mean one bank account: its number, with a BIC, branch or currency, or its IBAN."""
    names = ["".join(filter(str.isalnum, name)).upper() for name in (one, other)]
    if len(names[0]) == len(names[1]) and "".join(names).isdigit():
        return names[0] == names[1]
    first, second = (None if _IBAN.fullmatch(name) else _ACCOUNT.fullmatch(name) for name in names)
    if first and second and first["bank"] and second["bank"] and first["bank"] != second["bank"]:
        return False
    for short, long, name in ((first, second, names[1]), (second, first, names[0])):
        # A bank or branch code has several characters. Some countries' IBANs end with check digits or a currency.
        end = "(.{2,3})?" if _IBAN.fullmatch(name) else "([A-Z]{3})?"
        if short and re.fullmatch(f"(.{{3,}})?{short['number']}{end}", long["number"] if long else name):
            return True
    return names[0] == names[1]


def kind_of_line(*texts: str) -> str:
    """Return REVERSAL or CHEQUE if a line's codes or words say so, and otherwise ""."""
    return next((kind for kind, words in _KINDS.items() if any(map(words.search, texts))), "")


def terms_of_entry(entry: Element, booked: date) -> tuple[str, date | None]:
    """Return the kind of an ISO 20022 entry, and any later day from which it is available. Raises ValueError."""
    codes = [text for code in entry.iter("BkTxCd") for text in code.itertext()] + [CHEQUE for _ in entry.iter("ChqNb")]
    kind = REVERSAL if (entry.findtext("RvslInd") or "").strip() in ("true", "1") else kind_of_line(*codes)
    dates = (*entry.findall("ValDt/*"), *entry.iter("ActlDt"))
    try:
        days = [date.fromisoformat((one.text or "").strip()[:10]) for one in dates]
        days += [booked + timedelta(int(one.text or "")) for one in entry.iter("NbOfDays")]
    except ValueError, OverflowError:
        raise ValueError("ValDt or Avlbty: must be a day such as 2027-01-31") from None
    return kind, max((one for one in days if one > booked), default=None)


def narrative_of(reference: str) -> str:
    """Return the reference in a form that fits a transfer's narrative and has the same normal form."""
    return reference if len(reference.encode()) <= BYTES_MAX else normalise(reference)
