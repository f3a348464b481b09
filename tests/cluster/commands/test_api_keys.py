"""`kibubu api key`, `account` and `approval`, and what a business then meets at an edge."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import click
import pytest
from kibubu.business.v1.operations_pb2 import Submission

from api_edge import limits
from cluster.commands.api_keys import daily_limit
from kibubu_shared.admin.access.certificates import TlsPaths
from kibubu_shared.admin.layout import Layout
from node.ledger.columns import AccountKind
from tests.api_edge.own.test_approvals import large_pay_out
from tests.api_edge.running import Api, running_api
from tests.cluster.command import kibubu
from tests.service.operations.instruments import asking, batch, row


@pytest.fixture
async def api(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Api]:
    """Commands reach its node, with certificates of its authority."""

    def tls_paths(folder: Path, role: str, name: str) -> TlsPaths:
        files = api.tls(role, name)
        return TlsPaths(files.ca, files.cert, files.key)

    async with running_api(tmp_path) as api:
        monkeypatch.setattr(Layout, "api_addresses", (api.node_address,))
        monkeypatch.setattr(
            "cluster.commands.shared_options.existing_layout", partial(Layout, tmp_path / "home", 20_000)
        )
        monkeypatch.setattr("kibubu_shared.admin.calls.tls_paths", tls_paths)
        monkeypatch.setattr(limits, "KEY_STALE_S", 0.0)
        yield api


async def run(line: str, *, fails: bool = False) -> str:
    return await asyncio.to_thread(kibubu, Layout(Path(), 20_000), "api", *line.split(), fails=fails)


def shown(name: str, output: str) -> str:
    return re.findall(rf"{name} +(\S+)", output)[0]


async def test_the_life_of_a_key(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    async def at_edge(output: str) -> dict[str, object]:
        return (await api.http.get("/kibubu/v1/key", auth=(key_id, shown("secret", output)))).json()

    monkeypatch.setattr("node.servicers.api_keys.KEYS_PAGE", 1)
    made = await run(f"key create duka --holder Juma --account till:{api.shop.number} --right pay-out --daily-max 900")
    key_id = shown("key", made)
    assert "KES 900.00 a day, 100 requests a second" in made
    await run(f"key change {key_id} --right read --right collect --rate 500")
    changed = {"rights": ["collect", "read"], "daily_max": {"KES": "900.00"}, "requests_per_second_max": 500}
    assert changed.items() <= (await at_edge(made)).items()
    assert "any amount a day" in await run(f"key change {key_id} --daily-max none")
    assert (await run("key list duka")).count("business  duka") == 2
    assert await run("key list rival") == "no keys\n"
    rotated = await run(f"key rotate {key_id} --overlap-hours 0")
    assert ["error" in await at_edge(one) for one in (made, rotated)] == [True, False]
    await run(f"key withdraw {key_id}")
    assert "error" in await at_edge(rotated)
    assert [key_id in await run(line) for line in ("key list", "key list --withdrawn")] == [False, True]
    assert "is revoked and cannot be used again" in await run(f"key rotate {key_id}", fails=True)
    unlimited = await run(f"key create duka --holder Juma --account till:{api.shop.number} --right pay-out")
    assert ["Warning: no --daily-max" in one for one in (made, unlimited)] == [False, True]


async def test_mistakes_and_a_second_operator(api: Api) -> None:
    change = f"key change {api.credential.key_id}"
    for line, message in (
        (f"{change} --account 123456", "write an account as till:123456"),
        (f"{change} --daily-max 1.234", "--daily-max: '1.234' is not an amount"),
        (f"{change} --daily-max 5 --currency UGX", "no account in UGX"),
        ("key withdraw nobody", "there is no key nobody"),
    ):
        assert message in await run(line, fails=True)
    api.town.document("two_persons", "all", b'transfers = ["issue"]')
    assert "waits for another person" in await run(f"{change} --holder Juma")


async def test_an_operator_is_the_second_person(api: Api) -> None:
    assert "above KES 1,000.00" in await run(f"account till:{api.shop.number} --approval-above 1000")
    await large_pay_out(api)
    line = await run("approval list")
    assert "duka: KES 5,000.00 from" in line
    await run(f"approval approve {line.split()[0]} --as amina", fails=True)
    assert "approved by baraka" in await run(f"approval approve {line.split()[0]} --as baraka")
    await api.until(lambda: api.town.balance(api.customer.account) == 1_500_000)
    assert await run("approval list duka") == "No approvals are pending.\n"


async def test_a_node_without_the_service_is_named_as_older(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:

    path = "/kibubu.business.v1.OperationsService/Newer"
    monkeypatch.setattr(
        "kibubu_shared.admin.calls.method_for", lambda _: lambda channel: channel.unary_unary(path, lambda _: b"")
    )
    assert "runs an older release" in await run("approval list", fails=True)


async def test_a_new_key_and_its_account_get_the_safe_settings_which_can_be_changed(api: Api) -> None:
    (till,) = api.town.parties([AccountKind.TILL])
    made = await run(f"key create soko --holder Chebet --account till:{till.number} --right read")
    auth = shown("key", made), shown("secret", made)

    async def settings() -> tuple[object, ...]:
        key = (await api.http.get("/kibubu/v1/key", auth=auth)).json()
        addresses = (await api.http.get(f"/kibubu/v1/callback-addresses/till/{till.number}", auth=auth)).json()
        return key["repeats"], key["collects_from_own_accounts"], addresses["is_validation_on"]

    assert await settings() == ("refuse", False, False)
    await run(f"key change {auth[0]} --repeats pay --collect-from-own-accounts allow")
    await run(f"validation till:{till.number} on")
    await run(f"key change {auth[0]} --rate 500")
    await run(f"account till:{till.number} --approval-above 100")
    assert await settings() == ("pay", True, True)
    assert "till or paybill" in await run(f"validation agent:{api.agent.number} on", fails=True)


async def test_an_operator_lists_and_cancels_a_mandate(api: Api) -> None:
    submission = Submission(credential=api.credential, idempotency_key="1", order=asking(api.customer))
    await api.app.pipeline.edge.client.submit_operation(submission)
    consent_id, kind, state, *_ = (await run("consent list duka")).split()
    assert (kind, state) == ("mandate", "waiting")
    assert "no such mandate" in await run(f"consent cancel soko {consent_id}", fails=True)
    assert "cancelled" in await run(f"consent cancel duka {consent_id}")
    assert "no consents" in await run("consent list duka")
    assert consent_id in await run("consent list duka --ended")


async def test_a_batch_that_awaits_approval_is_listed_with_its_payer_and_start(api: Api) -> None:
    order = batch(row(api.customer), start_time_ns=api.town.now_ns + 86_400 * 10**9)
    await api.app.pipeline.edge.client.submit_operation(
        Submission(credential=api.credential, idempotency_key="1", order=order)
    )
    assert f"(till:{api.shop.number}) in a batch of 1 rows, paid from 20" in await run("approval list")


@pytest.mark.parametrize("text", ["0", "0.0", "0.00", "0.00/KES"])
def test_limit_of_zero_may_have_decimals(text: str) -> None:
    assert daily_limit(text, "KES") == ("KES", 0)


@pytest.mark.parametrize("text", ["", ".", "-1", "0.0001"])
def test_malformed_limit_is_not_read_as_zero(text: str) -> None:
    with pytest.raises(click.BadParameter):
        daily_limit(text, "KES")
