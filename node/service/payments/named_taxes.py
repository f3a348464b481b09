"""Lists a payment's named taxes in responses, from its price or from its stored legs."""

from __future__ import annotations

from typing import Any

import numpy as np
from kibubu.ledger.v1.ledger_pb2 import TaxAmount

from node.ledger.history import Int64s
from node.ledger.records import Records
from node.ledger.statuses import TransferCode
from node.payments.prices import TAX_MARK
from node.payments.tariffs import Fee
from node.service.rpc.packing import packed_items

TAX_FIELDS = {int(TransferCode.EXCISE_DUTY): "taxes", int(TransferCode.PAYEE_FEE): "payee_taxes"}
_NAME, _AMOUNT = np.array([[TaxAmount.NAME_FIELD_NUMBER], [TaxAmount.AMOUNT_MINOR_FIELD_NUMBER]], np.int64)


def add_taxes(message: Any, fee: Fee) -> None:
    for tax in fee.taxes:
        message.taxes.add(name=tax.name, amount_minor=tax.amount_minor)
    for tax in fee.payee_taxes:
        message.payee_taxes.add(name=tax.name, amount_minor=tax.amount_minor)


def add_paid_taxes(message: Any, legs: Records) -> None:
    for at, mark in enumerate(legs["reference"].tolist()):
        if mark == TAX_MARK and (field := TAX_FIELDS.get(int(legs[at]["code"]))):
            getattr(message, field).add(name=tax_name(legs[at]), amount_minor=int(legs[at]["amount_minor"]))


def packed_taxes(names: Records, amounts_minor: Int64s) -> list[bytes]:
    """Return a serialised TaxAmount for each amount. That of a zero is empty, so its field is omitted."""
    named = np.where(amounts_minor, names, b"").tolist()
    return packed_items(_AMOUNT, amounts_minor.reshape(-1, 1).copy(), _NAME, [named], depth=0)


def tax_name(leg: Records) -> str:
    """Return the name of the tax that a transfer pays or refunds, or an empty string."""
    return bytes(leg["narrative"]).rstrip(b"\0").decode(errors="replace") if leg["reference"] == TAX_MARK else ""
