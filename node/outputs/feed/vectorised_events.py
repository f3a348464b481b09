"""Builds the feed events of a page's ordinary payments and transfers, with vectorised code.

An ordinary payment is in one currency, has no wait, and was paid at once or reserved for a partner or a stop window.
An ordinary refusal has no legs, and needs nothing but its record. Each event must equal what single_events.py builds
record by record, and a test compares the two for every payment kind.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property
from typing import Any

import numpy as np
from kibubu.feed.v1 import feed_pb2

from kibubu_client.currencies import BY_NUMBER
from node.ledger import layout
from node.ledger.columns import Column
from node.ledger.history import Int64s, Profile
from node.ledger.records import OFFSET_BITS, Records
from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode
from node.ledger.tiers import NS
from node.outputs.feed.shards import table_of
from node.payments.kinds import KINDS, Agent, Signer, terms_of
from node.payments.pin_kernels import PIN_TRIES_MAX
from node.payments.prices import TAX_MARK
from node.payments.status_categories import gsma_error
from node.service.accounts.sub_accounts import OWN_MOVE
from node.service.operations.stored import OPERATION
from node.service.payments import waits
from node.service.payments.extensions import ORIGINAL_FINDERS
from node.service.payments.history import CUT_BYTES_MIN
from node.service.payments.named_taxes import TAX_FIELDS, packed_taxes
from node.service.payments.stages.outcome import STATUS_NAMES, model_name
from node.service.payments.stored import EXPLAINED_STATUSES
from node.service.payments.view import LedgerView
from node.service.rpc.columns import Columns
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.selections import OFFSET_MASK, Payments, Transfers, ids_of, transfers_at

_NO_ID = bytes(16)
_BRIEF_NUMBERS = ("debit_account", "credit_account", "amount_minor", "ledger", "code", "flags")
_NUMBERS = (*_BRIEF_NUMBERS, "reference", "timeout_s")
_BALANCES = ("debit_balance_minor", "debit_available_minor", "credit_balance_minor", "credit_available_minor")
_IS_ORDINARY_KIND = table_of(
    kind for kind, one in KINDS.items() if not (one.reference_is_payment or one.ends_abroad or one.has_outside_party)
)
_IS_PLAIN_KIND = table_of(
    kind for kind, one in KINDS.items() if one.code is not OWN_MOVE and kind != PaymentKind.PAY_REQUEST
)
_IS_ORDINARY_STATUS = table_of(
    (PaymentStatus.OK, PaymentStatus.PROVIDER_HAS_NOT_ANSWERED, PaymentStatus.MAY_STILL_BE_STOPPED)
)
_IS_ORDINARY_REFUSAL = table_of(one for one in PaymentStatus if all(gsma_error(one)) and one not in EXPLAINED_STATUSES)
_PAYEE_MAY_PAY = table_of((PaymentKind.PAY_BILL, PaymentKind.PAY_TILL, PaymentKind.PAY_REQUEST))
_HAS_AN_AGENT = table_of(kind for kind, terms in KINDS.items() if terms.agent is not Agent.NEITHER)
_NOBODY, _MSISDN = Profile("", ()), ("msisdn",)


def are_ordinary_transfers(outcomes: Records) -> Records:
    """Return a mask of the transfers that were not refused, repeated or held by the fraud check."""
    mask: Records = outcomes[:, layout.O_STATUS] & 0xFFFF_FFFF == 0
    return mask


def transfer_event_columns(store: LedgerStore, transfers: Transfers) -> Columns:
    """Return the content of the events of ordinary transfers."""
    _fill_ends(store, transfers)
    records, references = transfers.records, transfers.references
    transfer = {
        **{name: records[name] for name in _NUMBERS},
        **{
            name: [b"" if one == _NO_ID else one for one in ids_of(records, name)]
            for name in ("group_id", "pending_id")
        },
        "id": ids_of(records),
        "narrative": _narratives(records),
    }
    result = {
        "status_name": [b"ok"] * len(records), "position": references >> OFFSET_BITS,
        "offset": references & OFFSET_MASK, "timestamp_ns": transfers.times_ns,
        **{name: transfers.outcomes[:, at] for at, name in enumerate(_BALANCES, layout.O_DEBIT_BALANCE)},
    }  # fmt: skip
    return {"payment_kind": transfers.payment_kinds, "transfer": {"transfer": transfer, "result": result}}


def brief_transfer_columns(store: LedgerStore, transfers: Transfers) -> Columns:
    """Return the columns of BriefTransfers, except position, offset and timestamp."""
    _fill_ends(store, transfers)
    records, outcomes = transfers.records, transfers.outcomes
    return {
        **{name: records[name] for name in _BRIEF_NUMBERS},
        "payment_kind": transfers.payment_kinds, "id": ids_of(records), "narrative": _narratives(records),
        "debit_balance_minor": outcomes[:, layout.O_DEBIT_BALANCE],
        "credit_balance_minor": outcomes[:, layout.O_CREDIT_BALANCE],
    }  # fmt: skip


def _narratives(records: Records) -> list[str]:
    return [one.decode("utf-8", "replace") if one else "" for one in records["narrative"].view("S32").tolist()]


def _fill_ends(store: LedgerStore, transfers: Transfers) -> None:
    """Give each post and void the accounts, currency and payment kind of its reservation, and each post its amount."""
    records, originals = transfers.records, transfers.outcomes[:, layout.O_ORIGINAL]
    if not len(ends := originals.nonzero()[0]):
        return
    ends = ends[originals[ends].argsort()]
    pending = transfers_at(store, originals[ends])
    for name in ("debit_account", "credit_account", "ledger"):
        records[name][ends] = pending.records[name]
    own_minor = records["amount_minor"][ends]
    is_whole = (own_minor == 0) & (records["flags"][ends] & layout.POST != 0)
    records["amount_minor"][ends] = np.where(is_whole, pending.records["amount_minor"], own_minor)
    transfers.payment_kinds[ends] = pending.payment_kinds


def are_ordinary_payments(store: LedgerStore, payments: Payments) -> Records:
    records = payments.records
    is_odd = ~are_ordinary_transfers(payments.outcomes) | (payments.legs["flags"] & (layout.POST | layout.VOID) != 0)
    is_odd |= payments.legs["reference"] >> 32 == waits.MARK
    mask: Records = _IS_ORDINARY_STATUS[records["status"]] & (records["legs"] > 0) & _are_ordinary(store, payments)
    mask[payments.owners[is_odd]] = False
    return mask


def are_ordinary_refusals(store: LedgerStore, payments: Payments) -> Records:
    records = payments.records
    mask: Records = _IS_ORDINARY_REFUSAL[records["status"]] & (records["legs"] == 0) & _are_ordinary(store, payments)
    mask &= np.isin(records["ledger"], [*BY_NUMBER]) & ~np.isin(records["kind"], [*ORIGINAL_FINDERS])
    return mask


def _are_ordinary(store: LedgerStore, payments: Payments) -> Records:
    """Check the conditions that accepted and refused payments share."""
    records = payments.records
    mask: Records = _IS_ORDINARY_KIND[records["kind"]] & (records["amount_minor"] > 0) & (records["answer"] == 0)
    mask &= np.char.str_len(records["reference"].view("S20")) < CUT_BYTES_MIN
    mask &= payments.references == store.payment_references([*map(int.from_bytes, ids_of(records))])
    return mask


def are_plain_payments(records: Records) -> Records:
    """Return a mask of the ordinary payments to which `brief` and `in_columns` of a FollowRequest apply."""
    mask: Records = _IS_PLAIN_KIND[records["kind"]] & (records["status"] == 0)
    return mask


class PaymentColumns:
    """The fields of the events of ordinary payments or refusals, each for all payments at once."""

    def __init__(self, view: LedgerView, payments: Payments) -> None:
        self._view, self._payments, self._records = view, payments, payments.records
        records, references = payments.records, payments.references
        self._positions, self._offsets = references >> OFFSET_BITS, references & OFFSET_MASK
        ledgers = records["ledger"].tolist()
        self._states = np.where(records["status"], feed_pb2.PAYMENT_STATE_HELD, feed_pb2.PAYMENT_STATE_DONE)
        self._terms = [KINDS[kind] for kind in records["kind"].tolist()]
        self._currencies = [BY_NUMBER[ledger].letters for ledger in ledgers]
        self._receipts = view.store.receipts.of_entries(self._positions, self._offsets, payments.times_ns, ledgers)
        self._texts = [one.decode("utf-8", "replace") for one in records["reference"].view("S20").tolist()]
        self._references = [
            "" if terms.reference_is_payee else text for terms, text in zip(self._terms, self._texts, strict=True)
        ]

    def brief(self) -> dict[str, Any]:
        """Return the columns of PaymentEvent that need neither a profile nor a balance."""
        records = self._records
        payment = {
            "payment_id": ids_of(records), "kind": records["kind"], "amount_minor": records["amount_minor"],
            "currency": self._currencies, "reference": self._references, "original_payment_id": self._originals(),
        }  # fmt: skip
        outcome = {
            "position": self._positions, "receipt": self._receipts, "status": records["status"],
            **{field: tuple(map(packed_taxes, names, amounts, strict=True)) for field, names, amounts in self._taxes()},
        }  # fmt: skip
        return {
            "state": self._states, "payer_account": records["payer_account"], "payee_account": records["payee_account"],
            "payment": payment, "outcome": outcome,
        }  # fmt: skip

    def brief_columns(self) -> dict[str, Any]:
        """Return the columns of BriefPayments, except position, offset and timestamp."""
        records = self._records
        return {
            **{name: records[name] for name in ("kind", "payer_account", "payee_account", "amount_minor", "status")},
            "state": self._states, "payment_id": ids_of(records), "currency": self._currencies,
            "reference": self._references, "original_payment_id": self._originals(), "receipt": self._receipts,
            "payee_fee_minor": self._payee_fees_minor, "payment_position": self._positions,
        }  # fmt: skip

    def full(self, outcomes: Int64s) -> dict[str, Any]:
        """Return all columns but the remaining daily limit. `outcomes` are those of the legs, or of their ends."""
        event, people, payments, records = self.brief(), self._people(), self._payments, self._records
        signs = np.array(
            [one.signer for one in map(terms_of, records["kind"].tolist(), records["signer"].tolist(), strict=True)]
        )
        signers = np.where(signs == Signer.PAYER, records["payer_account"], records["payee_account"])
        shown = self._balances(signers, payments.outcomes) * (signs != Signer.NOBODY)
        stops_ns = records["stop_s"].astype(np.int64) * NS
        event["payment"] |= {name: people.pop(name) for name in ("payer", "payer_msisdn", "payee")}
        event["outcome"] |= {
            **{name: records[name] for name in ("amount_minor", "fee_minor", "excise_minor", "decision", "score_ppm")},
            "timestamp_ns": payments.times_ns, "stop_until_ns": np.where(stops_ns, payments.times_ns + stops_ns, 0),
            "commission_minor": self._commissions_minor(), "payee_fee_minor": self._payee_fees_minor,
            "payee_name": people.pop("payee_name"), "payer_balance_minor": shown[0], "payer_available_minor": shown[1],
            "model_version": [*map(model_name, records["model_version"].tolist())],
            "pin_tries_left": np.maximum(PIN_TRIES_MAX - self._view.store.columns[signers, Column.PIN_TRIES], 0),
            "status_name": [STATUS_NAMES[status] for status in records["status"].tolist()],
        }  # fmt: skip
        got_minor = self._sum_minor(payments.legs["credit_account"] == records["payee_account"][payments.owners])
        payees = self._balances(records["payee_account"], outcomes)
        return event | people | {
            "payer_available_minor": self._balances(records["payer_account"], outcomes)[1],
            "payee_balance_minor": payees[0], "payee_available_minor": payees[1], "payee_amount_minor": got_minor,
            "payee_currency": np.where(got_minor, self._currencies, "").tolist(),
        }  # fmt: skip

    def refused(self) -> dict[str, Any]:
        """Return all columns of ordinary refusals."""
        event = self.full(self._payments.outcomes)
        for name in ("receipt", "stop_until_ns", "payee_fee_minor"):
            del event["outcome"][name]
        categories, codes = zip(*map(gsma_error, self._records["status"].tolist()), strict=True)
        event["outcome"] |= {"gsma_category": [*categories], "gsma_code": [*codes]}
        return event | {"state": np.full(len(codes), feed_pb2.PAYMENT_STATE_REFUSED)}

    def plain(self) -> feed_pb2.PlainPayments:
        records, outcomes = self._records, self._payments.outcomes
        numbers = {
            **{name: records[name] for name in ("kind", "amount_minor", "fee_minor", "payer_account", "payee_account")},
            "position": self._positions, "offset": self._offsets, "timestamp_ns": self._payments.times_ns,
            "commission_minor": self._commissions_minor(), "payee_fee_minor": self._payee_fees_minor,
            "payer_available_minor": self._balances(records["payer_account"], outcomes)[1],
            "payee_available_minor": self._balances(records["payee_account"], outcomes)[1],
        }  # fmt: skip
        plain = feed_pb2.PlainPayments(
            currency=self._currencies, receipt=[*map(bytes.decode, self._receipts)], reference=self._references,
            **self._people(), **{name: column.tolist() for name, column in numbers.items()},
        )  # fmt: skip
        for field, names, amounts_minor in self._taxes():
            for nth_names, nth_minor in zip(names, amounts_minor, strict=True):  # so each payment keeps its order
                for name in dict.fromkeys(nth_names[nth_minor > 0].tolist()):
                    column = nth_minor * (nth_names == name)
                    getattr(plain, field).add(name=name.decode(), amount_minor=column.tolist())
        return plain

    def _taxes(self) -> Iterator[tuple[str, Records, Int64s]]:
        """Yield each field of named taxes with their names and amounts. Row n has each payment's nth tax."""
        legs = self._payments.legs
        marked = np.flatnonzero(legs["reference"] == TAX_MARK)
        for code, field in TAX_FIELDS.items() if len(marked) else ():
            own = marked[legs["code"][marked] == code]
            owners = self._payments.owners[own]
            places = np.arange(len(own)) - np.searchsorted(owners, owners)
            shape = places.max(initial=-1) + 1, len(self._records)
            names, amounts_minor = np.zeros(shape, "S32"), np.zeros(shape, np.int64)
            names[places, owners] = legs["narrative"][own].view("S32")
            amounts_minor[places, owners] = legs["amount_minor"][own]
            yield field, names, amounts_minor

    def _people(self) -> dict[str, Any]:
        profile_of, terms = self._view.parties.profile_of, self._terms
        accounts = [self._records[side].tolist() for side in ("payer_account", "payee_account")]
        profiles = {one: profile_of(one) or _NOBODY for one in {*accounts[0], *accounts[1]}}
        payers, payees = ([profiles[one] for one in side] for side in accounts)
        named = [*zip(payees, terms, self._texts, strict=True)]
        return {
            "payer": [
                _handle(one, kind.payer_keys) if kind.payer_keys else ""
                for one, kind in zip(payers, terms, strict=True)
            ],
            "payer_name": [one.name for one in payers],
            "payer_msisdn": [_handle(one, _MSISDN) for one in payers],
            "payer_language": [one.language for one in payers],
            "payee": [
                text if kind.reference_is_payee else _handle(one, (kind.payee_key,)) for one, kind, text in named
            ],
            "payee_name": [text if kind.reference_is_payee else one.name for one, kind, text in named],
            "payee_msisdn": [_handle(one, _MSISDN) for one in payees],
            "payee_language": [one.language for one in payees],
        }

    def _originals(self) -> list[bytes]:
        originals, view, payments = [b""] * len(self._records), self._view, self._payments
        for kind, find in ORIGINAL_FINDERS.items():
            own = (self._records["kind"] == int(kind)).nonzero()[0]
            first_legs = payments.legs.take(payments.owners.searchsorted(own))
            for at, leg_id in zip(own.tolist(), ids_of(first_legs), strict=True):
                # A payment that approves an API operation has the operation's ID in its first leg.
                is_approval = kind == PaymentKind.PAY_REQUEST and OPERATION.version(view.store, leg_id) > 0
                originals[at] = (
                    leg_id if is_approval else find(view, view.store.payment_at(payments.references.item(at)))
                )
        return originals

    def _sum_minor(self, is_counted: Records) -> Int64s:
        return self._payments.sums(self._payments.legs["amount_minor"] * is_counted)

    def _commissions_minor(self) -> Int64s:
        paid_minor = self._sum_minor(self._payments.legs["code"] == int(TransferCode.COMMISSION))
        return np.where(_HAS_AN_AGENT[self._records["kind"]], paid_minor, 0)

    @cached_property
    def _payee_fees_minor(self) -> Int64s:
        """The payee's share of each fee, including its excise duty."""
        codes = self._payments.legs["code"]
        both_minor = self._sum_minor((codes == int(TransferCode.PAYEE_FEE)) | (codes == int(TransferCode.EXCISE_DUTY)))
        return np.where(_PAYEE_MAY_PAY[self._records["kind"]], both_minor - self._records["excise_minor"], 0)

    def _balances(self, accounts: Records, outcomes: Int64s) -> Int64s:
        """Return two rows: each account's balance and available amount after its last leg in its payment."""
        legs, owners = self._payments.legs, self._payments.owners
        if not len(legs):
            return np.zeros((2, len(accounts)), np.int64)
        is_credit = legs["credit_account"] == accounts[owners]
        own = (is_credit | (legs["debit_account"] == accounts[owners])).nonzero()[0]
        last = np.full(len(accounts), -1)
        np.maximum.at(last, owners[own], own)
        column = np.where(is_credit[last], layout.O_CREDIT_BALANCE, layout.O_DEBIT_BALANCE)
        return np.where(last >= 0, (outcomes[last, column], outcomes[last, column + 1]), 0)


def _handle(profile: Profile, keys: tuple[str, ...]) -> str:
    for key, value in profile.handles:
        if key in keys:
            return value
    return ""
