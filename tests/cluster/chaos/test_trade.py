"""The trader's choices follow the seed of the chaos run."""

from unittest.mock import AsyncMock

from cluster.chaos import trade


async def test_seed_decides_the_recipients_of_vouchers() -> None:
    async def recipient(seed: int) -> str:
        trader = trade.Trader(AsyncMock(), seed)
        trader.pay = AsyncMock(return_value=None)
        await trade._voucher(trader, trade.groups()[0])
        return trader.pay.call_args.kwargs["payee"]

    assert await recipient(1) == await recipient(1) != await recipient(2)
