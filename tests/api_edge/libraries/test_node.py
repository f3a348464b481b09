"""mpesa-node and mtn-momo from npm, pinned by the lock file beside this one."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from cluster.bench.unary import ready
from tests.api_edge.shop import Shop

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]
FOLDER = Path(__file__).resolve().parent


@pytest.fixture(scope="module", autouse=True)
def installed() -> None:
    if not (shutil.which("node") and shutil.which("npm")):
        pytest.skip("node and npm are not installed")
    assert ready(FOLDER) == ""


async def run(shop: Shop, **more: str) -> object:
    given = {
        "url": await shop.api.listen(shop.app), "keyId": shop.auth[0], "secret": shop.auth[1],
        "paybill": shop.paybill.number, "till": shop.till.number, "callback": shop.receiver.url,
        "phones": {behaviour: one.phone for behaviour, one in shop.customers.items()},
    }  # fmt: skip
    command = ["node", str(FOLDER / "clients.js"), json.dumps(given | more)]
    without_proxies = {"PATH": os.environ["PATH"]}
    done = await asyncio.to_thread(subprocess.run, command, env=without_proxies, capture_output=True, timeout=90)
    assert done.returncode == 0, done.stderr.decode()
    return json.loads(done.stdout)


async def test_mpesa_node(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("api_edge.dialects.daraja.repeats.time_ns", lambda: shop.town.now_ns)
    await shop.push()
    receipt = (await shop.push_result())["CallbackMetadata"]["Item"][1]["Value"]
    shop.receiver.status = 503  # the program's second pay-out is only a retry while no result is acknowledged
    assert await run(shop, dialect="daraja", receipt=receipt) == "0"
    received = {one.path[1:]: json.loads(one.body) for one in [await shop.receiver.next() for _ in range(8)]}
    assert {received[name]["Result"]["ResultCode"] for name in ("b2c", "b2b", "balance", "status", "reversal")} == {0}
    assert received["validate"]["BillRefNumber"] == received["confirm"]["BillRefNumber"] == "meter-7"
    assert shop.gained_minor == (70 - 20 - 10) * 100


async def test_mtn_momo(shop: Shop) -> None:
    assert await run(shop, dialect="mtn") == [
        "SUCCESSFUL", "ApprovalRejectedError", "PaymentNotApprovedError", "NotEnoughFundsError", "SUCCESSFUL",
        "1000030.00", {"result": True}, False,
    ]  # fmt: skip
