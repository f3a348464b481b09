"""Builds the packed, linked transfers of a payment: principal, fee, taxes and commission.

The legs succeed or fail together. All functions here are pure.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Sequence
from typing import NamedTuple

from msgspec import Struct

from node.ledger.records import TransferFlag, leg_id, split_id
from node.ledger.statuses import TransferCode
from node.payments.prices import TAX_MARK
from node.payments.tariffs import Fee

HOLD_TIMEOUT_S = 24 * 3_600  # a held payment that no analyst decides expires after this time
_LINKED, _PENDING = int(TransferFlag.LINKED), int(TransferFlag.PENDING)
_FEE, _EXCISE_DUTY = int(TransferCode.FEE), int(TransferCode.EXCISE_DUTY)
_PAYEE_FEE, _COMMISSION = int(TransferCode.PAYEE_FEE), int(TransferCode.COMMISSION)
_STOPPED, _NOT_STOPPED = b"stopped by its payer", b"not stopped in time"
LEGS_MAX = 16  # in one payment; see records.leg_id
VERDICT_LEG = 8  # the first leg number of a verdict's IDs; a second verdict finds them used
_TRANSFER = struct.Struct("<QQQQqQQQQQIIHHI32s")  # the layout of records.TRANSFER
_POSTED = struct.Struct("<16sQQq16x16sQ4xIHH4x32s")  # the same, with whole IDs and without a reservation's fields
# Copying a hash object is cheaper than creating one. Update only the copies.
_HASH_8, _HASH_16 = hashlib.blake2b(digest_size=8), hashlib.blake2b(digest_size=16)


class Parties(NamedTuple):  # a named tuple, because a frozen dataclass takes four times as long to create
    payer: int
    payee: int
    fees: int  # the operator's fee revenue account in this currency
    excise: int  # the operator's account for excise duty
    ledger: int
    commissions: int = 0  # the account from which the operator pays agents
    agent: int = 0
    taxes: Sequence[int] = ()  # the accounts of the payee's named taxes, and then of the payer's


class Leg(Struct, frozen=True, gc=False):
    """One transfer of a payment whose legs differ from the usual principal, fee and duty."""

    debit: int
    credit: int
    amount_minor: int
    code: int  # a TransferCode, or a raw transfer's code
    ledger: int
    timeout_s: int = 0  # if positive, reserve the funds for this long instead of moving them
    ends: int = 0  # the ID of the pending transfer that this leg ends
    end: TransferFlag = TransferFlag.POST  # whether it posts or voids that transfer
    transfer_id: int = 0  # 0 derives the ID from the payment's ID and the leg's number
    narrative: bytes = b""  # at most 32 bytes
    reference: int = 0  # for a reversal's principal: the payer's local day of the original, plus one


def content_hash(kind: int, payer: str, payee: str, amount_minor: int, currency: str, reference: str) -> int:
    """Return a hash of a payment request, which distinguishes a retry from an ID reused for another payment."""
    parts = f"{int(kind)}\x1f{payer}\x1f{payee}\x1f{amount_minor}\x1f{currency}\x1f{reference}"
    (hashed := _HASH_8.copy()).update(parts.encode())
    return int.from_bytes(hashed.digest(), "little")


def pack_legs(
    payment_id: int, code: int, amount_minor: int, fee: Fee, parties: Parties, *, reference: bytes = b"",
    waits: bool = False, hold_s: int = 0, first_id: int = 0, more: Sequence[Leg] = (),
) -> bytes:  # fmt: skip
    """Pack a payment's legs as one linked chain.

    The legs pay the principal to the payee, the net fees to the revenue account, each tax to its account, and the
    commission from the operator to the agent. The payee's share of the fee is deducted from the principal.

    `hold_s` reserves the funds for that many seconds instead of moving them, and `waits` reserves them until they are
    posted or voided. `first_id` replaces the first leg's ID. `more` adds legs after the usual ones.
    """
    payer, ledger = parties.payer, parties.ledger
    excise_minor, payee_net_minor = fee.excise_minor, fee.payee_fee_minor - fee.payee_excise_minor
    legs = [(payer, parties.payee, amount_minor - fee.payee_fee_minor, code, ledger)]
    if fee.fee_minor > excise_minor:
        legs.append((payer, parties.fees, fee.fee_minor - excise_minor, _FEE, ledger))
    if payee_net_minor:
        legs.append((payer, parties.fees, payee_net_minor, _PAYEE_FEE, ledger))
    names = {}
    if parties.taxes:  # The payee's taxes have the code of its fee, because they count as part of the amount sent.
        codes = [_PAYEE_FEE] * len(fee.payee_taxes) + [_EXCISE_DUTY] * len(fee.taxes)
        for tax, account, of_tax in zip(fee.payee_taxes + fee.taxes, parties.taxes, codes, strict=True):
            names[len(legs)] = tax.name.encode()
            legs.append((payer, account, tax.amount_minor, of_tax, ledger))
    else:
        if fee.payee_excise_minor:
            legs.append((payer, parties.excise, fee.payee_excise_minor, _PAYEE_FEE, ledger))
        if excise_minor:
            legs.append((payer, parties.excise, excise_minor, _EXCISE_DUTY, ledger))
    if fee.commission_minor:
        legs.append((parties.commissions, parties.agent, fee.commission_minor, _COMMISSION, ledger))
    if more:
        legs += [(leg.debit, leg.credit, leg.amount_minor, int(leg.code), leg.ledger) for leg in more]
    flags = _PENDING if hold_s or waits else 0
    group_lo, group_hi = split_id(payment_id)
    last = len(legs) - 1
    packed = b""
    for number, (debit, credit, minor, of_leg, ledger) in enumerate(legs):
        id_lo, id_hi = split_id(leg_id(payment_id, number) if number or not first_id else first_id)
        mark, narrative = (TAX_MARK, names[number]) if number in names else (0, reference)
        packed += _TRANSFER.pack(
            id_lo, id_hi, debit, credit, minor, 0, 0, group_lo, group_hi, mark,
            hold_s, ledger, of_leg, flags | _LINKED if number < last else flags, 0, narrative,
        )  # fmt: skip
    return packed


def pack_chain(payment_id: int, legs: Sequence[Leg]) -> bytes:
    """Pack arbitrary legs as one linked chain."""
    group_lo, group_hi = split_id(payment_id)
    packed = []
    for number, leg in enumerate(legs):
        id_lo, id_hi = split_id(leg.transfer_id or leg_id(payment_id, number))
        pending_lo, pending_hi = split_id(leg.ends)
        flags = int(leg.end) if leg.ends else _PENDING if leg.timeout_s else 0
        flags |= _LINKED if number + 1 < len(legs) else 0
        record = _TRANSFER.pack(
            id_lo, id_hi, leg.debit, leg.credit, leg.amount_minor, pending_lo, pending_hi, group_lo, group_hi,
            leg.reference, leg.timeout_s, leg.ledger, leg.code, flags, 0, leg.narrative,
        )  # fmt: skip
        packed.append(record)
    return b"".join(packed)


def derived_id(payment_id: int, purpose: str, number: int = 0) -> int:
    """Derive a transfer ID from a payment's ID, a purpose and a number.

    The same arguments give the same ID, so the ledger itself refuses a second such transfer.
    """
    content = f"{purpose}\x1f{payment_id:032x}\x1f{number}"
    (hashed := _HASH_16.copy()).update(content.encode())
    return int.from_bytes(hashed.digest(), "big")


def funding_id(payment_id: int, leg: int) -> int:
    """Return the transfer ID of a leg that covers a payment's shortfall."""
    return derived_id(payment_id, "funding", leg)


def pack_funding(payment_id: int, legs: Sequence[Leg]) -> bytes:
    """Pack the posted legs that cover a payment's shortfall, as the beginning of the payment's chain."""
    group, packed = payment_id.to_bytes(16, "little"), b""
    common = b"funding\x1f%032x\x1f" % payment_id  # the start of each `funding_id`
    for number, leg in enumerate(legs):
        (own := _HASH_16.copy()).update(b"%b%d" % (common, number))
        packed += _POSTED.pack(
            own.digest()[::-1], leg.debit, leg.credit, leg.amount_minor, group, leg.reference, leg.ledger, leg.code,
            _LINKED, leg.narrative,
        )  # fmt: skip
    return packed


def pack_verdict(payment_id: int, legs: int, analyst: bytes, *, release: bool, first_id: int = 0) -> bytes:
    """Pack the transfers that post (`release`) or void all legs of a held payment.

    The narrative names the `analyst`, in at most 20 bytes. `first_id` is the first leg's ID, if that is not the
    payment's own.
    """
    ends = [(leg_id(payment_id, VERDICT_LEG + number), leg_id(payment_id, number)) for number in range(legs)]
    ends[0] = (ends[0][0], first_id or ends[0][1])
    return _pack_ends(ends, payment_id, _narrative(analyst, release=release), release=release)


def stop_end_id(payment_id: int, number: int, leg: int = 0) -> int:
    """Return the ID of the transfer that posts or voids a leg of a cancellable send.

    `number` is how many earlier attempts the ledger has refused.
    """
    if not number:
        return leg_id(payment_id, VERDICT_LEG + leg)
    return derived_id(payment_id, "stop-end", LEGS_MAX * number + leg)


def pack_stop_end(payment_id: int, legs: int, *, stopped: bool, number: int = 0) -> bytes:
    """Pack the transfers that void (`stopped`) or post all legs of a cancellable send.

    The first attempt uses the same IDs as a verdict. Whichever reaches the log first wins, and repeating it is a
    duplicate.
    """
    ends = [(stop_end_id(payment_id, number, leg), leg_id(payment_id, leg)) for leg in range(legs)]
    narrative = _STOPPED if stopped else _NOT_STOPPED
    return _pack_ends(ends, payment_id, narrative, release=not stopped, code=TransferCode.STOP_END)


def pack_chain_verdict(ids: Sequence[int], analyst: bytes, *, release: bool) -> bytes:
    """Pack the transfers that post or void a held chain of raw transfers. Each ID is derived from its transfer's ID."""
    ends = [(leg_id(number, VERDICT_LEG), number) for number in ids]
    return _pack_ends(ends, ids[0], _narrative(analyst, release=release), release=release)


def _narrative(analyst: bytes, *, release: bool) -> bytes:
    return (b"release:" if release else b"refuse:") + analyst


def _pack_ends(
    ends: Sequence[tuple[int, int]], group_id: int, narrative: bytes, *, release: bool,
    code: TransferCode = TransferCode.VERDICT,
) -> bytes:  # fmt: skip
    """Pack a linked chain of posts or voids. `ends` holds each one's own ID and its pending transfer's ID."""
    group_lo, group_hi = split_id(group_id)
    end = int(TransferFlag.POST if release else TransferFlag.VOID)
    packed = []
    for number, (own_id, pending_id) in enumerate(ends):
        (id_lo, id_hi), (pending_lo, pending_hi) = split_id(own_id), split_id(pending_id)
        flags = end | (int(TransferFlag.LINKED) if number + 1 < len(ends) else 0)
        record = _TRANSFER.pack(
            id_lo, id_hi, 0, 0, 0, pending_lo, pending_hi, group_lo, group_hi, 0,
            0, 0, code, flags, 0, narrative,
        )  # fmt: skip
        packed.append(record)
    return b"".join(packed)
