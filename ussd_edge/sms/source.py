"""This module reads a shard's part of the change feed as messages, and finds where a new outbox starts in it."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence

from kibubu.feed.v1 import feed_pb2
from kibubu.feed.v1.feed_pb2 import FollowResponse, PlainPayments, Shard, TaxColumn
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_CASH_IN

from kibubu_client import AheadOfLogError, Client
from kibubu_client.feed import END_OF_LOG
from kibubu_client.taxes import Taxes
from ussd_edge.menu.texts import Sentences
from ussd_edge.sms.formatting import SHORT, SmsFormatters, Style, money, readable
from ussd_edge.sms.interface import Sms
from ussd_edge.sms.messages import AS_TYPED, FOR_A_NUMBER, TO_A_MERCHANT, messages_of, with_ending
from ussd_edge.sms.sentences import AGENT_IS_PAYEE, AGENT_IS_PAYER, when_done
from ussd_edge.sms.shard_assignment import Place, ShardAssignment, place_of

_COLUMNS = (
    "position", "offset", "timestamp_ns", "kind", "currency", "receipt", "amount_minor", "payee", "reference",
    "commission_minor", "payer_account", "payer_name", "payer_msisdn", "payer_language", "payer_available_minor",
    "fee_minor", "payee_account", "payee_name", "payee_msisdn", "payee_language", "payee_available_minor",
    "payee_fee_minor",
)  # fmt: skip


class Source:
    def __init__(self, client: Client, words_of: Mapping[str, Sentences], style: Style, share: ShardAssignment) -> None:
        self._client, self._writers, self.share = client, SmsFormatters(words_of, style), share
        # the M-PESA grammar needs the remaining daily limit, which the columns lack
        self._in_columns = style.grammar == SHORT

    def pages(self, place: Place) -> contextlib.AbstractAsyncContextManager[AsyncIterator[FollowResponse]]:
        """Open the feed at a place. Each shard starts at a different node, so that the followers share the work."""
        feed = self._client.pages(
            *place, transfers=False, notices=True, shard=Shard(index=self.share.index, count=self.share.count),
            in_columns=self._in_columns, first_node=self.share.index, spares_leader=True,
        )  # fmt: skip
        return contextlib.aclosing(aiter(feed))  # type: ignore[type-var]

    def messages_of(self, page: FollowResponse) -> list[Sms]:
        """Return a page's messages in feed order."""
        receipts = receipts_of(page.plain, self._writers, self.share)
        others = [sms for event in page.events for sms in messages_of(event, self._writers, self.share)]
        if receipts and others:
            return sorted(receipts + others, key=lambda sms: place_of(sms.id))
        return receipts or others


def receipts_of(plain: PlainPayments, writers: SmsFormatters, share: ShardAssignment) -> list[Sms]:
    """Return the receipts of plain successful payments, in the short grammar. This is the fast path.

    It reads the feed's columns, and produces the same messages as messages.py for less work. A test
    compares the two for every kind and language.
    """
    texts: list[Sms] = []
    businesses = plain.payer[:] or [""] * len(plain.position)  # an older node does not send this column
    taxes = (_taxes_by_payment(columns, len(businesses)) for columns in (plain.taxes, plain.payee_taxes))
    for (
        position, offset, made_ns, kind, currency, receipt, amount_minor, payee, reference, commission_minor,
        payer_account, payer_name, payer_msisdn, payer_language, payer_available_minor, fee_minor,
        payee_account, payee_name, payee_msisdn, payee_language, payee_available_minor, payee_fee_minor, payer,
        payer_taxes, payee_taxes,
    ) in zip(*(getattr(plain, name)[:] for name in _COLUMNS), businesses, *taxes, strict=True):  # fmt: skip
        payers, payees = when_done(kind, payee, payer_msisdn)
        place, fields = (position, offset), {"receipt": receipt, "reference": reference}
        fields["amount"], accounts = money(amount_minor, currency), (payer_account, payee_account)
        if payers and payer_msisdn and share.owes(place, "payer", payer_account):
            writer = writers[payer_language, currency]
            number = writer.number(payee if kind in AS_TYPED or not payee_msisdn else payee_msisdn)
            name = number if kind in FOR_A_NUMBER else readable(payee_name)
            fields["name"], fields["number"] = name or number, number if name else ""
            text = with_ending(
                writer, payers, fields, made_ns, payer_available_minor, fee_minor, payer_taxes,
                commission_minor if kind in AGENT_IS_PAYER else 0,
                is_low=kind == PAYMENT_KIND_CASH_IN and payer_available_minor < amount_minor,
            )  # fmt: skip
            texts.append(Sms(f"{position}.{offset}.payer", payer_msisdn, text, made_ns, 0, accounts))
        if payees and payee_msisdn and share.owes(place, "payee", payee_account):
            writer = writers[payee_language, currency]
            name, number = readable(payer_name), payer or writer.number(payer_msisdn)
            if not payer and kind in TO_A_MERCHANT:
                number = writer.for_merchant(number)
            fields["name"], fields["number"] = name or number, number if name else ""
            text = with_ending(
                writer, payees, fields, made_ns, payee_available_minor, payee_fee_minor, payee_taxes,
                commission_minor if kind in AGENT_IS_PAYEE else 0, is_low=False,
            )  # fmt: skip
            texts.append(Sms(f"{position}.{offset}.payee", payee_msisdn, text, made_ns, 0, accounts))
    return texts


def _taxes_by_payment(columns: Sequence[TaxColumn], count: int) -> list[Taxes]:
    taxes: list[Taxes] = [()] * count
    for column in columns:
        for at, minor in enumerate(column.amount_minor):
            if minor:
                taxes[at] += ((column.name, minor),)
    return taxes


async def end_of_the_log(client: Client) -> int:
    """Return the position after the last applied entry."""
    async with contextlib.aclosing(aiter(client.pages(END_OF_LOG, transfers=False))) as pages:  # type: ignore[type-var]
        page = await anext(pages)
    return int(page.applied_position) + 1


async def place_at(client: Client, timestamp_ns: int) -> int:
    """Return the first position at or after a time. Times never decrease in the log, so a binary search finds it."""
    low, high = 1, await end_of_the_log(client)
    while low < high:
        middle = (low + high) // 2
        event = await _first_event(client, middle)
        if event is None or event.timestamp_ns >= timestamp_ns:
            high = middle
        else:
            low = event.position + 1
    return low


async def _first_event(client: Client, position: int) -> feed_pb2.Event | None:
    """Return the first event at or after a position, or None if there has been no event since."""
    try:
        async with contextlib.aclosing(aiter(client.pages(position, only_stored=True))) as pages:  # type: ignore[type-var]
            async for page in pages:
                if page.events:
                    return page.events[0]
    except AheadOfLogError as error:
        if not error.next_position:
            raise
        return await _first_event(client, error.next_position)  # a restore skipped the positions in between
    return None
