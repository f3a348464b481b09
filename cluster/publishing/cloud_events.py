"""Turns events of the change feed into CloudEvents 1.0 in the structured JSON format.

An event that has two parties becomes two messages, one keyed by each account, because a broker orders messages only
within a key. The fields are listed one by one, so that a new field of the feed can never reach a broker unnoticed.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import msgspec
from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2

from cluster.json_fields import enum_name, iso_time
from cluster.publishing.broker import Message
from kibubu_client.currencies import BY_NUMBER
from node.ledger.records import TransferFlag

_Data = dict[str, Any]
_EFFECTS = {TransferFlag.PENDING: "reserved", TransferFlag.VOID: "voided"}
_KINDS: dict[int, str | None] = {
    one: enum_name(payments_pb2.PaymentKind.DESCRIPTOR, one) for one in payments_pb2.PaymentKind.values()
}


@dataclass(frozen=True, slots=True)
class EventWriter:
    source: str
    has_personal_data: bool = False
    restore_count: int = 0  # keeps JetStream from dropping an event that a restore has brought back as a repeat

    def messages_of(self, event: feed_pb2.Event) -> list[Message]:
        """Return an event's messages. A repeated request and most notices have none."""
        what = event.WhichOneof("what")
        if what == "payment" and not event.payment.outcome.duplicate:
            state, data = self._payment(event.payment)
            sides = {"payer": event.payment.payer_account, "payee": event.payment.payee_account}
        elif what == "transfer" and not event.transfer.result.duplicate:
            state, data = self._transfer(event)
            sides = {"debit": event.transfer.transfer.debit_account, "credit": event.transfer.transfer.credit_account}
        elif what == "erasure":
            what, state, data, sides = "account", "erased", {}, {"owner": event.erasure.account_number}
        else:
            return []
        place = {"position": event.position, "offset": event.offset}
        return [
            self._message(
                f"{event.position}-{event.offset}-{side}", what, state, str(account), event.timestamp_ns,
                place | {"account": account, "side": side} | data,
            )
            for at, (side, account) in enumerate(sides.items())
            if account or not at  # a refused payment may have no payee
        ]  # fmt: skip

    def restore_message(self, first_position: int, last_position: int) -> Message:
        """Return the message that withdraws the events of these log positions."""
        data = {"first_position": first_position, "last_position": last_position}
        return self._message(f"restored-{first_position}-{last_position}", "ledger", "restored", "", 0, data)

    def _message(self, own_id: str, category: str, state: str, key: str, time_ns: int, data: _Data) -> Message:
        envelope = {
            "specversion": "1.0", "id": own_id, "source": self.source, "type": f"kibubu.{category}.{state}",
            "time": iso_time(time_ns), "subject": key, "partitionkey": key, "datacontenttype": "application/json",
            "data": data,
        }  # fmt: skip
        body = msgspec.json.encode({name: value for name, value in envelope.items() if value})
        return Message(f"{self.source}/{self.restore_count}/{own_id}", category, key, body)

    def _payment(self, details: feed_pb2.PaymentEvent) -> tuple[str, _Data]:
        payment, outcome = details.payment, details.outcome
        state = "reversed" if details.is_reversed else enum_name(feed_pb2.PaymentState.DESCRIPTOR, details.state)
        data: _Data = {
            "payment_id": payment.payment_id.hex(), "kind": _kind(payment.kind), "status": outcome.status_name,
            "receipt": outcome.receipt or None, "original_payment_id": payment.original_payment_id.hex() or None,
            "payer_account": details.payer_account, "payee_account": details.payee_account,
            "currency": payment.currency, "amount_minor": payment.amount_minor, "fee_minor": outcome.fee_minor,
            "excise_minor": outcome.excise_minor, "payee_fee_minor": outcome.payee_fee_minor,
            "commission_minor": outcome.commission_minor, "payee_currency": details.payee_currency or None,
            "payee_amount_minor": details.payee_amount_minor,
        }  # fmt: skip
        for name, taxes in (("taxes", outcome.taxes), ("payee_taxes", outcome.payee_taxes)):
            if taxes:
                data[name] = [{"name": one.name, "amount_minor": one.amount_minor} for one in taxes]
        if self.has_personal_data:
            data |= {
                "payer_name": details.payer_name, "payer_msisdn": payment.payer_msisdn,
                "payee_name": outcome.payee_name, "payee": payment.payee, "reference": payment.reference,
            }  # fmt: skip
        return str(state), data

    def _transfer(self, event: feed_pb2.Event) -> tuple[str, _Data]:
        transfer, result = event.transfer.transfer, event.transfer.result
        effect = next((name for flag, name in _EFFECTS.items() if transfer.flags & flag), "posted")
        currency = BY_NUMBER.get(transfer.ledger)
        data = {
            "transfer_id": transfer.id.hex(), "status": result.status_name, "code": transfer.code,
            "group_id": transfer.group_id.hex() or None, "pending_id": transfer.pending_id.hex() or None,
            "payment_kind": _kind(event.payment_kind), "debit_account": transfer.debit_account,
            "credit_account": transfer.credit_account, "currency": currency.letters if currency else None,
            "amount_minor": transfer.amount_minor,
        }  # fmt: skip
        if not result.status:
            data["debit_balance_minor"] = result.debit_balance_minor
            data["credit_balance_minor"] = result.credit_balance_minor
        if self.has_personal_data:
            data["narrative"] = transfer.narrative
        return "refused" if result.status else effect, data


def _kind(number: int) -> str | None:
    return _KINDS.get(number, str(number))
