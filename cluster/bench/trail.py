"""`python -m cluster.bench.trail`: the CPU of a payment by USSD, without and with its log lines and its trace."""

from __future__ import annotations

import asyncio
import tempfile
import uuid
from pathlib import Path

import aiohttp

from cluster.bench.collector import collecting
from cluster.calls import operator_caller
from cluster.layout import EDGE, FRAUD, NODE_IDS, Layout, free_port_base
from cluster.operations import fraud_mode, lifecycle, processes
from cluster.setup import demo
from cluster.setup.config_files import OPERATOR, SERVICE_CODE, WATCHING_FILE
from cluster.vocabulary import AccountKind

PHONES = [f"25472{number:07d}" for number in range(64)]
WARM_UP_SHILLINGS, MEASURED_SHILLINGS = range(10, 15), range(15, 75)  # each phone pays each amount once
TRIES_MAX = 5
SETTINGS = {
    "off": "",
    "JSON lines": '[log]\nformat = "json"\npayments = true',
    "traces, 1 in 100": '[traces]\nurl = "{url}"',
    "traces of all": '[traces]\nurl = "{url}"\none_in = 1',
}
_GROUPS = {"edge": (EDGE,), "three nodes": NODE_IDS, "sidecar": (FRAUD,)}


async def _dial(http: aiohttp.ClientSession, url: str, form: dict[str, str]) -> None:
    """Asks again as a gateway does, since a busy machine may lose its leader for a moment."""
    for _ in range(TRIES_MAX):
        async with http.post(url, data=form) as answer:
            if "Sent" in (screen := await answer.text()):
                return
    raise RuntimeError(f"a payment was not made: {screen}")


async def _pay_all(layout: Layout, amounts: range) -> None:
    async def pay(http: aiohttp.ClientSession, payer: str, payee: str) -> None:
        for amount in amounts:
            form = {
                "sessionId": uuid.uuid4().hex, "serviceCode": SERVICE_CODE, "phoneNumber": f"+{payer}",
                "networkCode": "63902", "text": f"1*{payee}*{amount}*{demo.DEMO_PIN}",
            }  # fmt: skip
            await _dial(http, f"http://{layout.edge_address}/ussd/africastalking", form)

    async with aiohttp.ClientSession() as http:
        await asyncio.gather(*(pay(http, payer, PHONES[at - 1]) for at, payer in enumerate(PHONES)))


def _cpu_s(layout: Layout, names: tuple[str, ...]) -> float:
    found = [processes.find_process(layout.pid_file(name)) for name in names]
    return sum(sum(process.cpu_times()[:2]) for process in found if process is not None)


def _measure(layout: Layout) -> dict[str, float]:
    """Microseconds a payment."""
    lifecycle.up(layout, lambda _: None, with_prometheus=False, with_sms=False)
    kind, pin = AccountKind.CUSTOMER, demo.DEMO_PIN
    accounts = [demo.DemoAccount("Customer", "msisdn", one, kind, pin=pin, opening_minor=10**6) for one in PHONES]
    with operator_caller(layout) as caller:
        fraud_mode.change(caller, fraud_mode.WATCH, OPERATOR)
        demo.create_accounts(caller, accounts)
    asyncio.run(_pay_all(layout, WARM_UP_SHILLINGS))
    before_s = {group: _cpu_s(layout, names) for group, names in _GROUPS.items()}
    asyncio.run(_pay_all(layout, MEASURED_SHILLINGS))
    payments = len(PHONES) * len(MEASURED_SHILLINGS)
    return {group: (_cpu_s(layout, names) - before_s[group]) * 1e6 / payments for group, names in _GROUPS.items()}


def main() -> None:
    for name, settings in SETTINGS.items():
        with collecting() as collector, tempfile.TemporaryDirectory() as home:
            layout = Layout(home=Path(home), port_base=free_port_base())
            (layout.home / WATCHING_FILE).write_text(settings.format(url=collector.url), encoding="utf-8")
            try:
                print(f"{name}: " + ", ".join(f"{group} {us:.0f} us" for group, us in _measure(layout).items()))
            finally:
                lifecycle.down(layout, lambda _: None)


if __name__ == "__main__":
    main()
