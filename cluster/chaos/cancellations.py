"""Generates cancelled payments during a chaos run: stopped in time, at the last moment, too late, or by a stranger.

It also stores the configuration that allows stopping and that enables step-up challenges.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence

from kibubu.config.v1 import config_pb2, config_pb2_grpc
from kibubu.payments.v1 import payments_pb2, payments_pb2_grpc

from cluster.chaos.trader import Trader
from cluster.chaos.trading_groups import TradingGroup
from cluster.fraud import thresholds
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.ids import fixed_id, new_id
from kibubu_shared.admin.vocabulary import COMMAND_EXISTS, COMMAND_OK

STOP_S = 3
UGX = "UGX"
_END_S_MAX = 60.0
_HOW = ("not", "at once", "twice at once", "by a stranger", "at the last moment", "too late")
_ASK_ALL = ("challenge_from=0", "challenge_friction_minor=0")
_TARIFF = f"""
name = "Uganda, for a chaos run"
currency = "UGX"
ledger = 800
effective_date = 2020-01-01
utc_offset_minutes = 180
excise_percent = 15

[send_money]
stop_s = {STOP_S}
bands = [[1, 50000, 500], [50001, 5000000, 1500]]
"""


def configure_cancellations(caller: Caller, never_challenged: Sequence[str]) -> None:
    """Allow sends in Uganda to be stopped, and challenge every payment. Raises KibubuError.

    The phones in `never_challenged` are on the allow list, so the fraud check never challenges, holds or refuses them.
    """
    _put(caller, "tariff", _TARIFF)
    thresholds.change(caller, _ASK_ALL, "chaos")
    listed = (f'[[lists]]\nmsisdn = "{one}"\nverdict = "allow"\nuntil = 2099-12-31\n' for one in never_challenged)
    _put(caller, "fraud_rules", "\n".join(listed))


def _put(caller: Caller, kind: str, body: str) -> None:
    request = config_pb2.PutDocumentRequest(
        request_id=fixed_id(f"chaos {kind}"), kind=kind, body=body.encode(), author="chaos"
    )
    answer = caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).PutDocument, request)
    if answer.status not in (COMMAND_OK, COMMAND_EXISTS):
        raise KibubuError(f"{kind}: {answer.status_name}")


def until_ended(caller: Caller, senders: Sequence[str]) -> None:
    """Wait until no send can still be stopped, or a minute at most. The checker reports any that never ends."""
    end_s = time.monotonic() + _END_S_MAX
    while time.monotonic() < end_s and any(_waits(caller, one) for one in senders):
        time.sleep(0.2)


def _waits(caller: Caller, msisdn: str) -> bool:
    request = payments_pb2.ListStoppableRequest(msisdn=msisdn, currency=UGX)
    return bool(caller.leader(lambda c: payments_pb2_grpc.PaymentsServiceStub(c).ListStoppable, request).payments)


async def _send_and_think(trader: Trader, group: TradingGroup) -> None:
    (payer, payee), payment_id = trader.one_of((group.senders, group.senders[::-1])), new_id()
    sent_s = time.monotonic()
    await trader.pay(
        payments_pb2.PAYMENT_KIND_SEND_MONEY, currency=UGX, payment_id=payment_id, payer_msisdn=payer, payee=payee,
        amount_minor=trader.amount_minor(),
    )  # fmt: skip
    how = trader.one_of(_HOW)
    if how == "not":
        return
    if how == "by a stranger":
        await trader.stop_payment(payee, payment_id, UGX, by_payer=False)
        return
    if how in ("at the last moment", "too late"):
        left_s = sent_s + STOP_S - time.monotonic() + (1.5 if how == "too late" else 0.0)
        await trader.pause(max(left_s, 0.0))
    times = 1 if how == "at once" else 2
    await asyncio.gather(*(trader.stop_payment(payer, payment_id, UGX) for _ in range(times)))


ACTS = (_send_and_think,)
