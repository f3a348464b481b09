"""Generates the other kinds of payment during a chaos run, some deliberately duplicated, raced or excessive.

They are cash in and out, float, vouchers, refunds, reversals, requests to pay, airtime, payouts and remittances. Each
payer retries with the same ID until there is an answer, and sometimes even after one.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Any

from kibubu.payments.v1 import payments_pb2

from cluster.chaos import cancellations
from cluster.chaos.trader import Trader
from cluster.chaos.trading_groups import TradingGroup, groups

THINK_S = 1.0
_K = payments_pb2.PaymentKind


class Trade(Trader):
    async def run(self) -> None:
        await asyncio.gather(*(self._live(group) for group in groups()))

    async def _live(self, group: TradingGroup) -> None:
        while not self._stopping.is_set():
            for act in self._random.sample(ACTS, len(ACTS)):
                if self._stopping.is_set():
                    return
                await act(self, group)
                await self.pause(THINK_S * self._random.uniform(0.2, 1.0))


async def _cash(trade: Trader, group: TradingGroup) -> None:
    agent, customer = group.agents[0], group.customers[0]
    await trade.pay(_K.PAYMENT_KIND_CASH_IN, payer=agent, payee=customer, amount_minor=trade.amount_minor())
    await trade.pay(_K.PAYMENT_KIND_CASH_OUT, payer_msisdn=customer, payee=agent, amount_minor=trade.amount_minor())


async def _float(trade: Trader, group: TradingGroup) -> None:
    await trade.pay(
        _K.PAYMENT_KIND_AGENT_FLOAT, payer=group.agents[0], payee=group.agents[1], amount_minor=trade.amount_minor()
    )


async def _pay_out(trade: Trader, group: TradingGroup) -> None:
    await trade.pay(
        _K.PAYMENT_KIND_MERCHANT_PAYOUT, payer=group.till, payee=group.customers[1],
        amount_minor=trade.amount_minor(),
    )  # fmt: skip


async def _airtime(trade: Trader, group: TradingGroup) -> None:
    customer = group.customers[1]
    await trade.pay(
        _K.PAYMENT_KIND_BUY_AIRTIME, payer_msisdn=customer, payee=customer, amount_minor=trade.amount_minor()
    )


async def _refund(trade: Trader, group: TradingGroup) -> None:
    """Refund 60 % of a payment, twice at once and then again. Only one refund may succeed."""
    amount_minor = trade.amount_minor()
    paid = await trade.pay(
        _K.PAYMENT_KIND_PAY_TILL, payer_msisdn=group.customers[1], payee=group.till, amount_minor=amount_minor
    )
    if paid is not None and paid.receipt:
        back: dict[str, Any] = {
            "payer": group.till,
            "original_receipt": paid.receipt,
            "amount_minor": amount_minor * 6 // 10,
        }
        await asyncio.gather(*(trade.pay(_K.PAYMENT_KIND_REFUND, **back) for _ in range(2)))
        await trade.pay(_K.PAYMENT_KIND_REFUND, **back)


async def _reversal(trade: Trader, group: TradingGroup) -> None:
    """Request a payment's reversal twice at once, while the receiver withdraws cash. The receiver may then agree."""
    payer, receiver = group.customers[2], group.customers[1]
    sent = await trade.pay(
        _K.PAYMENT_KIND_SEND_MONEY, payer_msisdn=payer, payee=receiver, amount_minor=trade.amount_minor()
    )
    if sent is None or not sent.receipt:
        return
    back: dict[str, Any] = {"payer_msisdn": payer, "original_receipt": sent.receipt}
    reversals = await asyncio.gather(
        *(trade.pay(_K.PAYMENT_KIND_REVERSAL, **back) for _ in range(2)),
        trade.pay(
            _K.PAYMENT_KIND_CASH_OUT, payer_msisdn=receiver, payee=group.agents[1], amount_minor=trade.amount_minor()
        ),
    )
    reserved = [one for one in reversals[:2] if one is not None and one.receipt]
    if reserved and trade.chance(0.6):
        agree: dict[str, Any] = {"payer_msisdn": receiver, "original_receipt": reserved[0].receipt}
        await asyncio.gather(*(trade.pay(_K.PAYMENT_KIND_REVERSAL, **agree) for _ in range(2)))


async def _voucher(trade: Trader, group: TradingGroup) -> None:
    """Send a voucher and redeem it at two agents at once, sometimes after a wrong secret."""
    stranger = f"25475{random.getrandbits(22):07d}"
    sent = await trade.pay(
        _K.PAYMENT_KIND_SEND_TO_UNREGISTERED, payer_msisdn=group.customers[0], payee=stranger,
        amount_minor=trade.amount_minor(),
    )  # fmt: skip
    if sent is None or not sent.voucher_secret or trade.chance(0.2):
        return
    if trade.chance(0.2):
        wrong = f"{(int(sent.voucher_secret) + 1) % 10**6:06}"
        await trade.pay(
            _K.PAYMENT_KIND_REDEEM_VOUCHER, secret=wrong, payer=group.agents[0], original_receipt=sent.receipt
        )
    shown = (
        trade.pay(
            _K.PAYMENT_KIND_REDEEM_VOUCHER, secret=sent.voucher_secret, payer=agent, original_receipt=sent.receipt
        )
        for agent in group.agents
    )
    await asyncio.gather(*shown)


async def _request(trade: Trader, group: TradingGroup) -> None:
    """Pay one request to pay twice at once, sometimes declining it at the same time."""
    request_id = await trade.ask(group)
    pay: dict[str, Any] = {"payer_msisdn": group.customers[0], "original_payment_id": request_id}
    acts: list[Awaitable[object]] = [trade.pay(_K.PAYMENT_KIND_PAY_REQUEST, **pay) for _ in range(2)]
    if trade.chance(0.3):
        acts.append(trade.decline(group, request_id))
    await asyncio.gather(*acts)


async def _abroad(trade: Trader, group: TradingGroup) -> None:
    wanted: dict[str, Any] = {"payer_msisdn": group.customers[2], "payee": group.abroad, "payee_currency": "UGX"}
    wanted_minor = trade.amount_minor()
    quote = await trade.quote(amount_minor=wanted_minor, **wanted)
    if quote is None or not quote.quote:
        return
    promise: dict[str, Any] = {"quote": quote.quote, "quoted_minor": quote.payee_amount_minor}
    await trade.pay(_K.PAYMENT_KIND_REMITTANCE, amount_minor=wanted_minor, **wanted, **promise)
    if trade.chance(0.2):  # A quote must not be valid for another amount.
        await trade.pay(_K.PAYMENT_KIND_REMITTANCE, amount_minor=wanted_minor + 100, **wanted, **promise)


Act = Callable[[Trader, TradingGroup], Awaitable[None]]
ACTS: tuple[Act, ...] = (
    _cash, _float, _pay_out, _airtime, _refund, _reversal, _voucher, _request, _abroad, *cancellations.ACTS,
)  # fmt: skip
