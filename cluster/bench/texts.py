"""Measures how many SMS messages per second real outboxes send to a gateway that answers in 200 ms.

Run it with `python -m cluster.bench.texts`. It first makes payments on a temporary cluster, to build a backlog. The run
fails unless every message arrives, in order for each phone and no more often than docs/operate/sms.md allows, and the
ledger verifies afterwards.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import socket
import time
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace

import click

from cluster.bench.accounts import run_with_client
from cluster.bench.load import Payers
from cluster.bench.meters import FOLLOWERS, LEADER, NOISE_CORES, Meter, Reading, cost
from cluster.bench.run import check_books
from cluster.bench.sms_gateway import ANSWER_S, HTTP, SLOW_ANSWER_S, SMPP, Arrival, Gateway, mock_gateway
from cluster.environment import layout_from_environment
from cluster.harness.customers import create_alike, customer, payment_request
from cluster.harness.probes import cpu_s_of
from cluster.harness.temporary_cluster import temporary_cluster
from cluster.setup.config_files import tls_table
from cluster.setup.demo import TIER_OF_KENYA
from kibubu_client import Client
from kibubu_shared.admin.calls import Caller, operator_caller
from kibubu_shared.admin.layout import LOOPBACK, NODE_IDS, PROJECT_ROOT, SMS, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import listens
from ussd_edge.sms.formatting import GRAMMARS, SHORT
from ussd_edge.sms.limits import SENDERS_MAX, SHARDS_MAX, WINDOW_MAX
from ussd_edge.sms.store import OutboxStore

_FOLDER = "outboxes"

STEADY, SLOW = "steady", "slow"
KILL, RESHARD = "kill", "reshard"
SILENCE_S_MAX = 30.0  # The longest wait for a new message. A lease expires in a third of it.
UNREPORTED_S = 2.0  # The gap between a busy outbox's progress reports: a second, plus the call.
_PAYMENTS_IN_FLIGHT = 256
_POLL_S = 0.1
_OPENING_MINOR = 10_000_000
Owed = Mapping[tuple[bytes, bytes], int]  # phone and receipt -> position of the payment in the log
COUNTED_SHARE = 0.9  # The rate uses this share of the messages, because the last ones wait for slow answers.


class Outboxes:
    """A set of outbox processes, each with its own folder as if on its own host. `senders` is per shard."""

    def __init__(self, layout: Layout, gateway: Gateway, count: int, senders: int, grammar: str) -> None:
        self._layout, self._gateway, self._senders, self._grammar = layout, gateway, senders, grammar
        self._folders = [layout.data_dir(_FOLDER) / str(number) for number in range(count)]
        self._addresses = [_free_address() for _ in self._folders]
        self._ended_cpu_s = 0.0

    def start(self, number: int, shards: int) -> None:
        folder = self._folders[number]
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "secret").touch(mode=0o600)
        (folder / "secret").write_text("secret", encoding="utf-8")
        (folder / "config.toml").write_text(self._config(number, shards), encoding="utf-8")
        command = [str(self._layout.python), "-m", "ussd_edge.sms", "--config", str(folder / "config.toml")]
        processes.start(SMS, command, pid_file=folder / "pid", log_file=folder / "log", cwd=PROJECT_ROOT)

    def kill(self, number: int) -> None:
        self._ended_cpu_s += cpu_s_of(self._folders[number] / "pid")
        processes.kill(self._folders[number] / "pid")

    def stop(self, number: int) -> None:
        self._ended_cpu_s += cpu_s_of(self._folders[number] / "pid")
        processes.stop(self._folders[number] / "pid")

    def close(self) -> None:
        for number in range(len(self._folders)):
            self.stop(number)

    def are_up(self) -> bool:
        self.check()
        return all(map(listens, self._addresses))

    def check(self) -> None:
        """Raise ProcessError if an outbox has exited unexpectedly."""
        for folder in self._folders:
            if (folder / "pid").exists() and processes.find_process(folder / "pid") is None:
                raise processes.ProcessError(f"an outbox has ended: {processes.log_tail(folder / 'log')}")

    def cpu_s(self) -> float:
        return self._ended_cpu_s + sum(cpu_s_of(folder / "pid") for folder in self._folders)

    def _config(self, number: int, shards: int) -> str:
        gateway, address = self._gateway, f"{LOOPBACK}:{self._gateway.port}"
        binds = -(-self._senders // WINDOW_MAX)
        if gateway.kind == SMPP:
            table = (
                f'kind = "smpp"\naddress = "{address}"\nsystem_id = "bench"\npassword_file = "secret"\n'
                f"binds = {binds}\nwindow = {-(-self._senders // binds)}"
            )
        else:
            table = f'kind = "africastalking"\nurl = "http://{address}/"\nusername = "bench"\napi_key_file = "secret"'
        return f"""nodes = {json.dumps(list(self._layout.api_addresses))}
book_file = "outbox.sqlite"
start = "beginning"
standby = true
{f"shards = {shards}" if shards > 1 else ""}
senders = {self._senders}
grammar = "{self._grammar}"
customer_care = "234"

[gateway]
{table}
sender = "KIBUBU"

[listen]
metrics = "{self._addresses[number]}"

{tls_table(self._layout, "outbox", SMS)}"""


def seed_outbox_state(layout: Layout, position: int) -> None:
    """Give the first outbox a state file at this position, so that it gets the cluster's first lease without
    waiting.
    """
    with closing(OutboxStore(layout.data_dir(_FOLDER) / "0" / "outbox.sqlite")) as store:
        if store.cursor is None:
            store.append(position, 0, [])


def _free_address() -> str:
    with socket.socket() as probe:
        probe.bind((LOOPBACK, 0))
        return f"{LOOPBACK}:{probe.getsockname()[1]}"


@dataclass(frozen=True, slots=True)
class Work:
    outboxes: int
    shards: int
    senders: int
    grammar: str
    fault: str | None


def make_customers(caller: Caller, count: int) -> list[str]:
    """Create customers with a KYC tier, as real ones have, so that the feed includes their remaining limits."""
    phones = [f"254711{number:06d}" for number in range(count)]
    return [*create_alike(caller, customer("Customer", _OPENING_MINOR, TIER_OF_KENYA), phones, digits=5)]


async def pay(client: Client, payers: Payers, count: int) -> Owed:
    owed, turns = dict[tuple[bytes, bytes], int](), iter(range(count))

    async def caller() -> None:
        for _ in turns:
            payer, payee = payers.take()
            outcome = await client.pay(payment_request(payer, payee))
            if outcome.status_name not in ("ok", "held_for_review"):
                raise click.ClickException(f"a payment was not made: {outcome.status_name}")
            for phone in (payer, payee) if outcome.status_name == "ok" else (payer,):
                owed[phone.encode(), outcome.receipt.encode()] = outcome.position

    await asyncio.gather(*(caller() for _ in range(_PAYMENTS_IN_FLIGHT)))
    return owed


def wait_for_messages(count: int, gateway: Gateway, outboxes: Outboxes) -> None:
    """Wait until `count` distinct messages have arrived, or until they stop arriving."""
    came, came_s = 0, time.monotonic()
    while came < count and time.monotonic() - came_s < SILENCE_S_MAX:
        time.sleep(_POLL_S)
        outboxes.check()
        if (now := gateway.distinct()) > came:
            came, came_s = now, time.monotonic()


def strike(work: Work, outboxes: Outboxes) -> None:
    if work.fault == KILL:
        outboxes.kill(0)
        if work.outboxes == 1:
            outboxes.start(0, work.shards)
    elif work.fault == RESHARD:
        for number in range(work.outboxes):
            outboxes.kill(number)
            outboxes.start(number, work.shards % SHARDS_MAX + 1)


def cpu_meter(layout: Layout, gateway: Gateway, outboxes: Outboxes) -> Callable[[], Reading]:
    """Return a function that reads CPU time by role. The nodes are summed, since any of them may serve the feed."""
    meter = Meter.of_cluster(layout, NODE_IDS[0])

    def read() -> Reading:
        reading = meter.read()
        cpu_s = {
            "outboxes": outboxes.cpu_s(),
            "nodes": reading.cpu_s[LEADER] + reading.cpu_s[FOLLOWERS],
            "gateway": sum(gateway.process.cpu_times()[:2]),
        }
        return replace(reading, cpu_s=cpu_s)

    return read


def measure(layout: Layout, owed: Owed, work: Work, kind: str, answers: str) -> Iterator[str]:
    """Run one SMS benchmark, print its result, and yield any problems."""
    with (
        mock_gateway(kind, is_slow=answers == SLOW) as gateway,
        closing(Outboxes(layout, gateway, work.outboxes, work.senders, work.grammar)) as outboxes,
    ):
        for number in range(work.outboxes):
            outboxes.start(number, work.shards)
        while not outboxes.are_up():
            time.sleep(_POLL_S)
        read = cpu_meter(layout, gateway, outboxes)
        before = read()
        if work.fault:
            wait_for_messages(len(owed) // 3, gateway, outboxes)
            strike(work, outboxes)
        wait_for_messages(len(owed), gateway, outboxes)
        spent = cost(before, read())
        time.sleep(SLOW_ANSWER_S + ANSWER_S)  # Otherwise the next run would resend the last messages.
        outboxes.close()
        arrivals = gateway.arrivals()
    verdict, rate = judged(owed, arrivals), per_second(arrivals) if arrivals else 0.0
    cpu_us = {role: cpu_s * 1e6 / len(owed) for role, cpu_s in spent.cpu_s.items()}
    noise = f"; other programs took {spent.foreign_cores:.2f} cores" if spent.foreign_cores > NOISE_CORES else ""
    parts = ", ".join(f"{role} {us:.1f}" for role, us in cpu_us.items())
    click.echo(
        f"{kind}, {answers}: {rate:,.0f} texts/s, {sum(cpu_us.values()):.1f} us CPU each ({parts}); "
        f"of {len(owed):,} texts {verdict.lost:,} lost, {verdict.twice:,} twice, {verdict.out_of_order:,} out of order"
        f"{noise}"
    )
    yield from verdict.problems(work.shards * work.senders + most_within(arrivals, UNREPORTED_S) if work.fault else 0)


@click.command()
@click.option(
    "--gateway",
    "kinds",
    type=click.Choice([SMPP, HTTP]),
    multiple=True,
    help="The gateway's protocol. The default is both.",
)
@click.option(
    "--answers", type=click.Choice([STEADY, SLOW]), multiple=True,
    help="With slow, one answer in a hundred takes 3 s. The default is both.",
)  # fmt: skip
@click.option("--payments", type=click.IntRange(10), default=50_000, show_default=True, help="Payments in each run.")
@click.option("--customers", type=click.IntRange(8, 1_000_000), default=20_000, show_default=True)
@click.option("--outboxes", type=click.IntRange(1, SHARDS_MAX), default=2, show_default=True, help="Processes.")
@click.option("--shards", type=click.IntRange(1, SHARDS_MAX), help="Default: one for each outbox.")
@click.option(
    "--senders", type=click.IntRange(1, SENDERS_MAX), default=4_000, show_default=True, help="Senders per shard."
)
@click.option("--grammar", type=click.Choice(GRAMMARS), default=SHORT, show_default=True)
@click.option(
    "--fault", type=click.Choice([KILL, RESHARD]),
    help="After a third of the messages, kill one outbox (kill), or restart all with one more shard (reshard).",
)  # fmt: skip
def main(
    *, kinds: tuple[str, ...], answers: tuple[str, ...], payments: int, customers: int, outboxes: int,
    shards: int | None, senders: int, grammar: str, fault: str | None,
) -> None:  # fmt: skip
    """Measure SMS messages per second, and the CPU time of each."""
    work, problems = Work(outboxes, shards or outboxes, senders, grammar, fault), list[str]()
    with (
        temporary_cluster(layout_from_environment(), "texts", click.echo) as layout,
        operator_caller(layout, deadline_s=60) as caller,
    ):
        payers = Payers(make_customers(caller, customers))
        for kind, how in itertools.product(kinds or (SMPP, HTTP), answers or (STEADY, SLOW)):
            owed = run_with_client(layout, lambda client: pay(client, payers, payments))
            seed_outbox_state(layout, min(owed.values()))
            problems += measure(layout, owed, work, kind, how)
        check_books(layout, caller, click.echo)
    if problems:
        raise click.ClickException("; ".join(problems))


@dataclass(frozen=True, slots=True)
class DeliveryCheck:
    """Checks the SMS messages that a gateway received: none missing, each phone's in order, and how many duplicated."""

    lost: int
    twice: int
    out_of_order: int  # First arrived after a later message to the same phone.
    unknown: int

    def problems(self, twice_max: int) -> list[str]:
        counts = {"lost": self.lost, "out of order": self.out_of_order, "of no payment": self.unknown}
        found = [f"{count:,} texts {what}" for what, count in counts.items() if count]
        return found + (
            [f"{self.twice:,} SMS were sent twice; at most {twice_max:,} are allowed"] if self.twice > twice_max else []
        )


def judged(owed: Owed, arrivals: Sequence[Arrival]) -> DeliveryCheck:
    seen, newest = set[tuple[bytes, bytes]](), dict[bytes, int]()
    twice = out_of_order = unknown = 0
    for phone, receipt, _ in arrivals:
        position = owed.get((phone, receipt))
        if position is None:
            unknown += 1
        elif (phone, receipt) in seen:
            twice += 1
        else:
            seen.add((phone, receipt))
            out_of_order += position < newest.get(phone, 0)
            newest[phone] = max(position, newest.get(phone, 0))
    return DeliveryCheck(len(owed) - len(seen), twice, out_of_order, unknown)


def per_second(arrivals: Sequence[Arrival]) -> float:
    counted = int(COUNTED_SHARE * len(arrivals))
    return counted / max(arrivals[counted][2] - arrivals[0][2], 1e-9)


def most_within(arrivals: Sequence[Arrival], span_s: float) -> int:
    times_s = [at_s for _, _, at_s in arrivals]
    return max((bisect_right(times_s, at_s + span_s) - first for first, at_s in enumerate(times_s)), default=0)


if __name__ == "__main__":
    main()
