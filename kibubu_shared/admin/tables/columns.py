"""Defines the columns that several tables share.

Titles may be in any of the menu's languages: English, Kiswahili, French, Hausa, Yoruba and Portuguese. Accents, letter
case and spaces are ignored.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable

from kibubu_shared.tables.header import Column
from kibubu_shared.tables.problems import quoted
from kibubu_shared.tables.table import Line, Table

PHONE = Column(
    "phone",
    "phone number, phone no, mobile, mobile number, mobile no, msisdn, tel, telephone number, simu, namba ya simu,"
    "nambari ya simu, téléphone, numéro de téléphone, portable, waya, lambar waya, fóònù, nọ́mbà fóònù, telefone,"
    "número de telefone, telemóvel, celular",
    is_needed=True,
)
NAME_TITLES = "full name, jina, jina kamili, nom, nom complet, suna, orúkọ, nome, nome completo"
TIER_TITLES = "tier, tier number, level, daraja, ngazi, niveau, mataki, ìpele, nível"
NOTE_TITLES = "comment, note, remarks, maoni, commentaire, sharhi, àkíyèsí, comentário"
CURRENCY = Column("currency", "sarafu, devise, monnaie, nau'in kuɗi, irú owó, moeda")


def phone(table: Table, line: Line, currency: str) -> str | None:
    from kibubu_client.phones import MsisdnError, read_phone  # slow to import, and most commands never get here

    text = table.text(line, PHONE)
    try:
        return read_phone(text, currency)
    except MsisdnError as error:
        table.refuse(line, PHONE, f"must be a phone number, is {quoted(text)}: {error}")
        return None


def refuse_doubles(table: Table, column: Column, keyed: Iterable[tuple[Line, Hashable]], way_out: str = "") -> None:
    """Refuse all lines that share a key, including the first, because only a person can tell which is right."""
    by_key: dict[Hashable, list[Line]] = defaultdict(list)
    for line, key in keyed:
        if key:
            by_key[key].append(line)
    for first, *others in by_key.values():
        if others:
            table.refuse(first, column, f"comes again on line {others[0].number}")
        for line in others:
            table.refuse(line, column, f"is on line {first.number} already{way_out}")
