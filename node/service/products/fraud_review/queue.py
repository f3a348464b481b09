"""Held payments as an analyst sees them, from the leader's applied state: what waits, who is in it, what they did."""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise
from typing import Any

from kibubu.payments.v1 import payments_pb2
from kibubu.review.v1 import review_pb2

from node.ledger import layout
from node.ledger.columns import Column
from node.ledger.features import FEATURE_NAMES
from node.ledger.records import (
    OFFSET_BITS,
    SCORING_DECISION_MASK,
    SCORING_PPM_MASK,
    SCORING_PPM_SHIFT,
    SCORING_REASON_SHIFT,
    TransferFlag,
    asked_id,
    leg_id,
    reference_of,
)
from node.ledger.statuses import PaymentStatus, TransferCode
from node.payments.plan import HOLD_TIMEOUT_S, VERDICT_LEG
from node.payments.tariffs import Tariffs
from node.service.fraud.rules import RULE_REASON_FIRST, Rule
from node.service.fraud.thresholds import Thresholds
from node.service.limits import REVIEW_HISTORY_MAX
from node.service.payments.history import PaymentPast, id_of, original_of, receipt_text, reference_as_id
from node.service.products.fraud_review.links import letters_of, links_around
from node.service.products.fraud_review.opinions import KIND as OPINIONS
from node.service.products.fraud_review.opinions import REFUSE, RELEASE, key_of, opinions_in
from node.service.products.reversals.public import decide_by_ns, disputes, sent_back
from node.storage.books.held_chains import HeldChain
from node.storage.books.ledger_store import LedgerStore, StoredPayment, StoredTransfer

_STATES = {
    layout.POSTED: review_pb2.REVIEW_STATE_RELEASED,
    layout.VOIDED: review_pb2.REVIEW_STATE_REFUSED,
    layout.EXPIRED: review_pb2.REVIEW_STATE_EXPIRED,
}
_VERDICTS = {RELEASE: review_pb2.VERDICT_RELEASE, REFUSE: review_pb2.VERDICT_REFUSE}
_PRINCIPALS = (TransferCode.PRINCIPAL, TransferCode.AIRTIME)
_FEES_RETURNED = (TransferCode.FEE_RETURNED, TransferCode.EXCISE_RETURNED)
_BESIDE = (TransferCode.FEE, TransferCode.EXCISE_DUTY, TransferCode.COMMISSION)


class ReviewQueue:
    def __init__(self, store: LedgerStore, tariffs: Tariffs, thresholds: Callable[[], Thresholds]) -> None:
        self._store = store
        self._past = PaymentPast(store)
        self._thresholds = thresholds
        self._tariffs = tariffs

    def waiting(self, limit: int) -> tuple[list[review_pb2.HeldPayment], int]:
        """The oldest, and how many wait in all. What a client itself made pending is not an analyst's."""
        references = self._store.waiting_references(_PRINCIPALS, held=True, timed=True)
        found: list[review_pb2.HeldPayment] = []
        others = (
            0  # purchases that wait for a provider, what was reserved by hand, and members of a chain behind its first
        )
        for reference in references:
            if len(found) >= limit:
                break
            chain = self._store.held_chain(reference)
            if chain is not None:
                if reference == chain.first_reference:
                    found.append(self.describe(chain))
                else:
                    others += 1
                continue
            stored = self._store.transfer_at(reference)
            payment = self._held(int(stored.record["group_id_hi"]) << 64 | int(stored.record["group_id_lo"]))
            if payment is not None:
                found.append(self.describe(payment))
            else:
                others += 1
        return found, len(references) - others

    def _held(self, payment_id: int) -> StoredPayment | None:
        stored = self._store.lookup_payment(payment_id) if payment_id else None
        if stored is None or int(stored.record["status"]) != PaymentStatus.HELD_FOR_REVIEW:
            return None
        return stored if len(stored.legs) and not int(stored.legs[0]["status"]) else None

    def held(self, number: int) -> StoredPayment | HeldChain | None:
        """A payment of this id that was held and whose money was reserved, or the raw transfers of which one has this
        id, whatever became of it since."""
        payment = self._held(number)
        if payment is not None:
            return payment
        transfer = self._store.lookup_transfer(number) if number else None
        return (
            self._store.held_chain(reference_of(transfer.position, transfer.offset)) if transfer is not None else None
        )

    def state(self, stored: StoredPayment | HeldChain) -> review_pb2.ReviewState.ValueType:
        if isinstance(stored, HeldChain):
            reference = stored.first_reference
        else:
            reference = reference_of(stored.position, int(stored.record["first_transfer"]))
        return _STATES.get(self._store.pending_end(reference), review_pb2.REVIEW_STATE_WAITING)

    @staticmethod
    def parties(stored: StoredPayment | HeldChain) -> tuple[int, int]:
        """Account numbers of who pays and who is paid."""
        if isinstance(stored, HeldChain):
            record = stored.records[_riskiest(stored)]
            return int(record["debit_account"]), int(record["credit_account"])
        return int(stored.record["payer_account"]), int(stored.record["payee_account"])

    def describe(self, stored: StoredPayment | HeldChain) -> review_pb2.HeldPayment:
        return self._describe_chain(stored) if isinstance(stored, HeldChain) else self._describe_payment(stored)

    def _describe_chain(self, chain: HeldChain) -> review_pb2.HeldPayment:
        """By its riskiest member; what else the payer sends with it counts as fee. It has no kind of payment."""
        record, ids = chain.records[_riskiest(chain)], chain.ids
        payer, payee = self.parties(chain)
        scoring, amount_minor = int(record["scoring"]), int(record["amount_minor"])
        sent_minor = sum(chain.records["amount_minor"][chain.records["debit_account"] == payer].tolist())
        return review_pb2.HeldPayment(
            payment_id=ids[0].to_bytes(16, "big"),
            state=self.state(chain),
            held_time_ns=chain.timestamp_ns,
            expire_time_ns=chain.timestamp_ns + int(record["timeout_s"]) * 1_000_000_000,
            payer=self._party(payer),
            payee=self._party(payee),
            amount_minor=amount_minor,
            fee_minor=sent_minor - amount_minor,
            currency=self._tariffs.currency_of(int(record["ledger"])),
            decision=scoring & SCORING_DECISION_MASK,
            score_ppm=scoring >> SCORING_PPM_SHIFT & SCORING_PPM_MASK,
            model_version=f"{chain.model_version:08x}" if chain.model_version else "",
            thresholds_version=chain.thresholds_version,
            reasons=[_reason(scoring >> SCORING_REASON_SHIFT)] if scoring >> SCORING_REASON_SHIFT else [],
            analyst=self._analyst(ids[0], self.state(chain)),
            opinions=self._opinions(ids[0]),
            analysts_needed=self._thresholds().analysts_needed(chain.total_minor),
        )

    def _analyst(self, number: int, state: int) -> str:
        """Who decided. Where its verdict's id was used up by hand before (verdicts.py), that is who spoke last."""
        verdict = self._store.lookup_transfer(leg_id(number, VERDICT_LEG))
        if verdict is None:
            return ""
        if int(verdict.record["code"]) == TransferCode.VERDICT:
            return _analyst(verdict) if not int(verdict.outcome["status"]) else ""
        opinions = opinions_in(self._store.document(OPINIONS, key_of(number)))
        is_decided = state in (review_pb2.REVIEW_STATE_RELEASED, review_pb2.REVIEW_STATE_REFUSED)
        return opinions[-1].analyst if opinions and is_decided else ""

    def _describe_payment(self, stored: StoredPayment) -> review_pb2.HeldPayment:
        record = stored.record
        payment_id = id_of(stored)
        version = int(record["model_version"])
        reasons = (int(record[name]) for name in ("reason_1", "reason_2", "reason_3"))
        return review_pb2.HeldPayment(
            payment_id=asked_id(record).to_bytes(16, "big"),
            state=self.state(stored),
            held_time_ns=stored.timestamp_ns,
            expire_time_ns=stored.timestamp_ns + HOLD_TIMEOUT_S * 1_000_000_000,
            kind=int(record["kind"]),
            payer=self._party(int(record["payer_account"])),
            payee=self._party(int(record["payee_account"])),
            amount_minor=int(record["amount_minor"]),
            fee_minor=int(record["fee_minor"]),
            currency=self._tariffs.currency_of(int(record["ledger"])),
            decision=int(record["decision"]),
            score_ppm=int(record["score_ppm"]),
            model_version=f"{version:08x}" if version else "",
            reasons=[_reason(reason) for reason in reasons if reason],
            analyst=self._analyst(payment_id, self.state(stored)),
            opinions=self._opinions(payment_id),
            question=payments_pb2.Question.ValueType(int(record["question"])),
            answer=int(record["answer"]),
            thresholds_version=int(record["thresholds_version"]),
            analysts_needed=self._thresholds().analysts_needed(int(record["amount_minor"])),
        )

    def _opinions(self, payment_id: int) -> list[review_pb2.Opinion]:
        return [
            review_pb2.Opinion(verdict=_VERDICTS[one.verdict], analyst=one.analyst, comment=one.comment)
            for one in opinions_in(self._store.document(OPINIONS, key_of(payment_id)))
        ]

    def links(self, stored: StoredPayment | HeldChain) -> list[review_pb2.Link]:
        return links_around(self._store, *self.parties(stored))

    def reversals(self, limit: int, only_id: int = 0) -> tuple[list[review_pb2.Reversal], int]:
        """The oldest that wait, and how many there are in all."""
        # The reversal of a remittance has two such legs, one right after the other.
        legs = self._store.waiting_references((TransferCode.REVERSAL,))
        references = [one for before, one in pairwise([0, *legs]) if one != before + 1 or self._is_first_leg(one)]
        if only_id:
            stored = self.reversal(only_id)
            waits = stored is not None and self.state(stored) == review_pb2.REVIEW_STATE_WAITING
            return [self._reversal(stored)] if stored is not None and waits else [], len(references)
        transfers = [self._store.transfer_at(reference) for reference in references[:limit]]
        ids = [int(one.record["group_id_hi"]) << 64 | int(one.record["group_id_lo"]) for one in transfers]
        found = [stored for payment_id in ids if (stored := self.reversal(payment_id)) is not None]
        return [self._reversal(stored) for stored in found], len(references)

    def _is_first_leg(self, reference: int) -> bool:
        leg = self._store.transfer_at(reference)
        stored = self._past.payment_of(leg)
        return stored is None or int(stored.record["first_transfer"]) == leg.offset

    def reversal(self, payment_id: int) -> StoredPayment | None:
        """A reversal that reserved money, whatever became of it since."""
        stored = self._store.lookup_payment(payment_id) if payment_id else None
        if stored is None or int(stored.record["status"]) != PaymentStatus.REVERSAL_IS_RESERVED:
            return None
        return stored if len(stored.legs) and not int(stored.legs[0]["status"]) else None

    def _reversal(self, stored: StoredPayment) -> review_pb2.Reversal:
        record, principals = stored.record, stored.transfers[stored.transfers["code"] == TransferCode.REVERSAL]
        reversal = review_pb2.Reversal(
            payment_id=id_of(stored).to_bytes(16, "big"),
            original_payment_id=original_of(self._store, record["reference"]),
            receiver=self._party(int(record["payer_account"])),
            payer=self._party(int(record["payee_account"])),
            amount_minor=int(record["amount_minor"]),
            currency=letters_of(int(record["ledger"])),
            asked_time_ns=stored.timestamp_ns,
            expire_time_ns=decide_by_ns(stored),
            maker=maker_of(stored).decode("utf-8", "replace"),
            dispute_time_ns=disputes.time_ns(self._store, stored),
            fee_minor=sum(int(leg["amount_minor"]) for leg in stored.transfers if int(leg["code"]) in _FEES_RETURNED),
            payer_amount_minor=int(principals["amount_minor"][-1]),
        )
        if (original := self._past.named(reference_as_id(record["reference"]))) is not None:
            self._add_earlier_returns(reversal, original)
        return reversal

    def _add_earlier_returns(self, reversal: review_pb2.Reversal, original: StoredPayment) -> None:
        """Adds the payment's earlier reversals and what its receiver has sent back."""
        for one in self._past.reversals_of(original):
            if id_of(one).to_bytes(16, "big") == reversal.payment_id:
                break
            if self._past.end(one) or self._past.moved(one):
                reversal.earlier.add(
                    receipt=receipt_text(self._store, one),
                    amount_minor=int(one.record["amount_minor"]),
                    state=self.state(one) if self._past.end(one) else review_pb2.REVIEW_STATE_RELEASED,
                    approver=self._past.end_narrative(one).partition(b":")[2].decode("utf-8", "replace"),
                    dispute_time_ns=disputes.time_ns(self._store, one),
                )
        if (found := sent_back(self._past, original)) is None:
            reversal.sent_back_is_unknown = True
        else:
            reversal.sent_back_minor = found.amount_minor
            reversal.sent_back_receipts.extend(receipt_text(self._store, one) for one in found.payments)

    def _party(self, account: int) -> review_pb2.Party:
        row, profile = self._store.applied_row(account), self._store.profile(account)
        balance_minor = int(row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED])
        return review_pb2.Party(
            account_number=account,
            name=profile.name if profile is not None else "",
            handle=next((value for _, value in profile.handles), "") if profile is not None else "",
            balance_minor=balance_minor,
            available_minor=balance_minor - int(row[Column.DEBITS_PENDING]),
            create_time_ns=int(row[Column.CREATED_NS]),
            currency=letters_of(int(row[Column.LEDGER])),
        )

    def history(self, account: int) -> list[review_pb2.HistoryItem]:
        """What a person did, newest first: without fees and duties. What was reserved and then posted counts from when
        its money moved."""
        moved: dict[tuple[int, int], StoredTransfer] = {}  # by id of the pending transfer
        rows: list[tuple[StoredTransfer, StoredTransfer]] = []
        for stored in self._store.statement(account, 0, REVIEW_HISTORY_MAX):
            record = stored.record
            flags = int(record["flags"])
            if flags & TransferFlag.POST:
                moved[int(record["pending_id_lo"]), int(record["pending_id_hi"])] = stored
            elif not flags & TransferFlag.VOID and int(record["code"]) not in _BESIDE:
                rows.append((stored, moved.get((int(record["id_lo"]), int(record["id_hi"])), stored)))
        rows.sort(key=lambda row: (row[1].position, row[1].offset), reverse=True)
        return [self._item(stored, end, account) for stored, end in rows]

    def _item(self, stored: StoredTransfer, end: StoredTransfer, account: int) -> review_pb2.HistoryItem:
        """`end`: what posted it, or itself."""
        record = stored.record
        is_debit = int(record["debit_account"]) == account
        other = int(record["credit_account" if is_debit else "debit_account"])
        profile = self._store.profile(other)
        is_reserved = end is stored and bool(int(record["flags"]) & TransferFlag.PENDING)
        # It may have been posted since the page was read: then it neither waits nor came back.
        ended = self._store.pending_end(stored.position << OFFSET_BITS | stored.offset) if is_reserved else 0
        return review_pb2.HistoryItem(
            timestamp_ns=end.timestamp_ns,
            amount_minor=int(end.record["amount_minor"]),
            is_debit=is_debit,
            other_account=other,
            other_name=profile.name if profile is not None else "",
            balance_after_minor=int(end.outcome["debit_balance_minor" if is_debit else "credit_balance_minor"]),
            is_pending=is_reserved and not ended,
            came_back=ended in (layout.VOIDED, layout.EXPIRED),
        )


def maker_of(reversal: StoredPayment) -> bytes:
    """The operator who proposed it; empty = the payer asked."""
    narrative = bytes(reversal.transfers[0]["narrative"]).rstrip(b"\0")
    return narrative.partition(b"maker:")[2]


def _riskiest(chain: HeldChain) -> int:
    return int((chain.records["scoring"] >> SCORING_PPM_SHIFT & SCORING_PPM_MASK).argmax())


def _reason(number: int) -> str:
    """The name of a feature or of a rule."""
    if number >= RULE_REASON_FIRST:
        known = number - RULE_REASON_FIRST < len(Rule)
        return "rule_" + (Rule(number - RULE_REASON_FIRST).name.lower() if known else str(number))
    return FEATURE_NAMES[number - 1] if number <= len(FEATURE_NAMES) else f"feature_{number}"


def _analyst(verdict: StoredTransfer) -> str:
    narrative: Any = verdict.record["narrative"]
    return bytes(narrative).rstrip(b"\0").decode("utf-8", "replace").partition(":")[2]
