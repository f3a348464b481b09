"""Reads a table of fraud labels, in which each payment is identified by its ID or receipt."""

from __future__ import annotations

import re
from pathlib import Path
from typing import NamedTuple

from kibubu_shared.admin.tables.columns import NOTE_TITLES
from kibubu_shared.tables import values
from kibubu_shared.tables.header import Column, spellings
from kibubu_shared.tables.problems import quoted
from kibubu_shared.tables.table import AS_FOUND, Line, ReadOptions, Table, read_table

COMMENT_LETTERS_MAX = 500
PAYMENT = Column(
    "payment",
    "payment id, transaction id, receipt, risiti, malipo, reçu, paiement, rasit, rìsíìtì, recibo, pagamento",
    is_needed=True,
)
_LABEL = Column(
    "label", "verdict, fraud, is fraud, uamuzi, ulaghai, étiquette, fraude, hukunci, ìdájọ́, rótulo", is_needed=True
)
_SOURCE, _COMMENT = Column("source", "chanzo, tushe, orísun, fonte"), Column("comment", NOTE_TITLES)
_LABELS = {
    "fraud": spellings("yes, true, ulaghai, ndiyo, fraude, oui, vrai, zamba, jìbìtì, sim, verdadeiro"),
    "honest": spellings(
        "no, false, not fraud, halali, hapana, honnête, non, faux, halal, olóòótọ́, honesto, não, falso"
    ),
}
_NUMBERED = {"1": "fraud", "1.0": "fraud", "0": "honest", "0.0": "honest"}
_SOURCES = {
    "customer_report": spellings("customer"),
    "confirmed": spellings("analyst, verdict"),
    "reversal": spellings(""),
}
_ID_OR_RECEIPT = re.compile(r"[0-9A-F]{32}|[0-9A-Z]{10}")


class Label(NamedTuple):
    payment: str  # 32 hexadecimal digits, or a receipt
    label: str
    source: str
    comment: str


def read_labels(path: Path, saved: ReadOptions = AS_FOUND) -> tuple[Table, list[tuple[Line, Label]]]:
    """Return the table and its valid lines. Raises TableError."""
    table = read_table(path, (PAYMENT, _LABEL, _SOURCE, _COMMENT), saved)
    read = [(line, _label(table, line)) for line in table.lines]
    refused = table.refused()
    return table, [(line, one) for line, one in read if line.number not in refused]


def _label(table: Table, line: Line) -> Label:
    named, comment = table.text(line, PAYMENT), table.text(line, _COMMENT)
    payment = named.upper().replace("-", "").replace(" ", "")
    if not _ID_OR_RECEIPT.fullmatch(payment):
        table.refuse(line, PAYMENT, f"must be a receipt or 32 hexadecimal digits, is {quoted(named)}")
    if len(comment) > COMMENT_LETTERS_MAX or not comment.isprintable():
        table.refuse(line, _COMMENT, f"at most {COMMENT_LETTERS_MAX} letters that can be printed")
    label = table.value(line, _LABEL, lambda text: _NUMBERED.get(text) or values.choice(text, _LABELS))
    source = table.value(line, _SOURCE, lambda text: values.choice(text, _SOURCES))
    return Label(payment, label or "", source or "customer_report", comment)
