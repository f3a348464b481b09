"""`kibubu feed publish` as a process, between a real node and a broker."""

import asyncio
import json
import re
import shlex
import shutil
import ssl
import sys
from collections import defaultdict
from contextlib import asynccontextmanager

import pytest
from click.testing import CliRunner
from confluent_kafka import Producer
from prometheus_client.parser import text_string_to_metric_families

from cluster.cli import main
from cluster.host.releases import metrics_at
from cluster.publishing.broker import Connection
from cluster.publishing.kafka import producer_settings
from kibubu_shared.admin.layout import PROJECT_ROOT
from tests.cluster.publishing.brokers import Kafka, running_nats
from tests.service.books import open_books
from tests.ussd_edge.redis_servers import held_port

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]  # the first payment of a machine waits for the compiler
PHONES = ("254712000001", "254712000002", "254712000003")


class Site:
    """A node, and the operator's files for it."""

    def __init__(self, books, folder):
        self.books, self.state, self._paid = books, folder / "publisher.json", 0
        self.expected = defaultdict(list)  # by account: its payments' receipts and its side, in the ledger's order
        own = books.authority.issue("operator", "amina")
        for source, name in ((own.ca, "ca.crt"), (own.cert, "operator-amina.crt"), (own.key, "operator-amina.key")):
            (folder / "own").mkdir(exist_ok=True)
            shutil.copy(source, folder / "own" / name)
        file = folder / "cluster.toml"
        file.write_text(f'currency = "KES"\nperson = "amina"\ncertificates = "own"\n[nodes]\nn1 = "{books.address}"\n')
        self.words = ["--cluster", str(file), "feed", "publish", "--state", str(self.state)]

    async def pay(self, count):
        accounts = [self.books.people[name] for name in ("wanjiku", "otieno", "achieng")]
        for number in range(self._paid + 1, self._paid + count + 1):
            payer, payee = number % 3, (number + 1) % 3
            paid = await self.books.pay(number, payer_msisdn=PHONES[payer], payee=PHONES[payee], amount_minor=1_000)
            assert paid.status_name == "ok"
            self.expected[accounts[payer]].append((paid.receipt, "payer"))
            self.expected[accounts[payee]].append((paid.receipt, "payee"))
        self._paid += count

    @asynccontextmanager
    async def publisher(self, broker, *options):
        """Yield the running process, and then kill it with SIGKILL."""
        words = ["-m", "cluster", *self.words, broker.option, broker.address, *map(str, options)]
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(sys.executable, *words, stdout=pipe, stderr=pipe)
        try:
            yield process
        finally:
            if process.returncode is None:
                process.kill()
            await process.communicate()

    async def once(self, broker, *options, exit_code=0):
        async with self.publisher(broker, "--once", *options) as process:
            shown = b"".join(await process.communicate()).decode()
        assert process.returncode == exit_code, shown
        return shown

    async def until(self, *, is_stored):
        """Wait until the publisher has sent, or the broker has stored, the newest page."""
        end = [self.books.node.store.applied_position + 1, 0]
        while True:
            state = json.loads(self.state.read_text()) if self.state.exists() else {"stored_to": 0, "sent_to": 0}
            if state["stored_to"] == end if is_stored else state["sent_to"] != state["stored_to"]:
                return
            await asyncio.sleep(0.01)


async def logged(process, words):
    lines = []
    while words not in "".join(lines[-1:]):
        lines.append((await process.stderr.readline()).decode())
        assert lines[-1], lines


def by_account(partitions):
    """Return each account's payments as a consumer sees them that skips the IDs it has seen."""
    seen, found, home = {}, defaultdict(list), {}
    for number, events in enumerate(partitions):
        for event in events:
            if event["id"] not in seen and event["type"] == "kibubu.payment.done":
                assert home.setdefault(event["subject"], number) == number
                found[event["data"]["account"]].append((event["data"]["receipt"], event["data"]["side"]))
            assert seen.setdefault(event["id"], event) == event
    return found


@pytest.fixture
async def site(tmp_path):
    async with open_books(tmp_path) as books:
        yield Site(books, tmp_path)


@pytest.fixture(params=["nats", "kafka"])
async def broker(request, tmp_path):
    if request.param == "kafka":
        yield (kafka := Kafka())
        kafka.kill()
        return
    async with running_nats(tmp_path) as server:
        await server.add_stream()
        yield server


async def test_a_killed_publisher_loses_nothing_and_keeps_each_accounts_order(site, broker):
    for _ in range(2):
        await site.pay(10)
        async with site.publisher(broker) as process:
            await site.pay(10)
            await site.until(is_stored=True)
            broker.pause()
            await site.pay(10)
            await site.until(is_stored=False)
            assert process.returncode is None
        broker.resume()  # it may still store what the dead publisher has sent
    async with site.publisher(broker):
        await site.until(is_stored=True)
        assert "another publisher is using" in await site.once(broker, exit_code=1)
    assert by_account(await broker.partitions()) == site.expected
    site.state.unlink()
    assert "Published 120 messages." in await site.once(broker)
    partitions = await broker.partitions()
    assert by_account(partitions) == site.expected
    count = sum(map(len, partitions))
    assert count == 120 if broker.option == "--nats" else count >= 240  # only JetStream drops repeats


async def test_a_restore_withdraws_even_the_events_that_were_not_confirmed(site, broker):
    await site.pay(3)
    await site.once(broker)
    behind = site.books.restored().behind
    # This is the state of a publisher that was killed while it sent four positions that the backup lacks.
    site.state.write_text(json.dumps(json.loads(site.state.read_text()) | {"sent_to": [behind + 5, 0]}))
    await site.pay(3)
    assert "the ledger was restored" in await site.once(broker)
    partitions = await broker.partitions()
    assert by_account(partitions) == site.expected
    for events in partitions:
        (at,) = (at for at, event in enumerate(events) if event["type"] == "kibubu.ledger.restored")
        assert events[at]["data"] == {"first_position": behind + 1, "last_position": behind + 4}
        assert all(event["data"]["position"] <= behind for event in events[:at])
        assert all(event["data"]["position"] > behind + 4 for event in events[at + 1 :])


@pytest.mark.parametrize("was_sent", [True, False])
async def test_events_that_a_second_restore_brings_back_are_published(site, broker, tmp_path, was_sent):
    """The ledger has six payments. A backup with three is restored, and later one with all six."""
    (tmp_path / "older").mkdir()
    async with open_books(tmp_path / "older") as books:
        older = Site(books, tmp_path / "older")
        older.words[-1] = str(site.state)
        await older.pay(3)
        await site.pay(6)
        if was_sent:
            await site.once(broker)
        books.restored()
        await older.pay(1)
        await older.once(broker)
    site.books.now_ns += 60 * 10**9
    site.books.restored()
    await site.pay(1)
    await site.once(broker)
    partitions = []
    for events in await broker.partitions():
        partitions.append(kept := [])
        for event in events:
            if event["type"] == "kibubu.ledger.restored":
                lost = range(event["data"]["first_position"], event["data"]["last_position"] + 1)
                kept[:] = [one for one in kept if one["data"]["position"] not in lost]
            else:
                kept.append(event)
    assert by_account(partitions) == site.expected


async def test_the_manuals_service_needs_no_operator_and_reports_its_lag(site, tmp_path):
    async def metrics_once(holds):
        while True:
            page, _ = await asyncio.to_thread(metrics_at, address) or ("", "")
            found = {one.name: one.value for family in text_string_to_metric_families(page) for one in family.samples}
            if found and holds(found):
                return found
            assert process.returncode is None
            await asyncio.sleep(0.05)

    own = site.books.authority.issue("auditor", "publisher")
    (tmp_path / "own" / "operator-amina.key").unlink()
    for source, name in ((own.cert, "auditor-publisher.crt"), (own.key, "auditor-publisher.key")):
        shutil.copy(source, tmp_path / "own" / name)
    manual = (PROJECT_ROOT / "docs/integrate/brokers.md").read_text().replace("\\\n", "")
    command = re.search(r"^ExecStart=.* -m cluster (.*)", manual, re.MULTILINE)[1]
    command = re.sub(r"/(etc|var/lib)/kibubu-publisher|--nats \S+", lambda one: str(tmp_path) * bool(one[1]), command)
    await site.pay(2)
    with held_port() as port:
        address = f"127.0.0.1:{port}"
        site.words = shlex.split(re.sub(r"(?<=--metrics )\S+", address, command))
        async with running_nats(tmp_path) as server, site.publisher(server) as process:
            waiting = await metrics_once(lambda found: found["kibubu_publisher_broker_errors_total"] >= 4)
            assert waiting["kibubu_publisher_messages_total"] == 0
            assert waiting["kibubu_certificate_expires_timestamp_seconds"] > 0
            assert waiting["kibubu_publisher_lag_seconds"] > 1
            await server.add_stream()
            await metrics_once(lambda found: found["kibubu_publisher_messages_total"] == 4)
            await metrics_once(lambda found: found["kibubu_publisher_lag_seconds"] < 1)
            assert "--metrics: cannot listen on" in await site.once(server, exit_code=1)


async def test_it_waits_for_a_stream_and_for_a_server_that_was_killed(site, tmp_path):
    await site.pay(5)
    async with running_nats(tmp_path) as server, site.publisher(server) as process:
        await logged(process, "waiting for the broker")
        await server.add_stream()
        await logged(process, "storing events again")
        server.kill()
        await site.pay(5)
        await logged(process, "waiting for the broker")
        server.start()
        await site.until(is_stored=True)
        assert by_account(await server.partitions()) == site.expected


async def test_nats_with_mutual_tls_and_a_password(site, tmp_path):
    own, client = site.books.authority.issue("node", "nats"), site.books.authority.issue("node", "publisher")
    tls = f'tls {{ cert_file: "{own.cert}", key_file: "{own.key}", ca_file: "{own.ca}", verify: true }}\n'
    context = ssl.create_default_context(cafile=own.ca)
    context.load_cert_chain(client.cert, client.key)
    (password := tmp_path / "password").touch(0o600)
    login = ["--user", "kibubu", "--password-file", password, "--cert-file", client.cert, "--key-file", client.key]
    await site.pay(1)
    settings = tls + 'authorization { user: "kibubu", password: "right" }'
    async with running_nats(tmp_path, settings, tls=context, user="kibubu", password="right") as server:
        await server.add_stream()
        password.write_text("wrong\n")
        for options, reason in (([], "CERTIFICATE_VERIFY_FAILED"), (["--ca-file", own.ca], "Authorization Violation")):
            async with site.publisher(server, *login, *options) as process:
                await logged(process, reason)
        assert await server.partitions() == [[]]
        password.write_text("right\n")
        await site.once(server, *login, "--ca-file", own.ca)
        assert by_account(await server.partitions()) == site.expected


async def test_tls_never_falls_back_to_plain_text(site, broker):
    await site.pay(1)
    async with site.publisher(broker, "--tls") as process:
        await logged(process, "waiting for the broker")
    assert not any(await broker.partitions())


def test_kafkas_client_accepts_the_settings_for_tls_and_a_password(site):
    own = site.books.authority.issue("node", "publisher")
    settings = producer_settings(Connection([], "events", True, own.ca, own.cert, own.key, "kibubu", "secret"))
    assert (settings["security.protocol"], settings["sasl.mechanism"]) == ("SASL_SSL", "SCRAM-SHA-512")
    assert Producer(settings | {"log_level": 0}).flush(0) == 0


async def test_bad_options_and_state_files_are_refused(site, tmp_path):
    async def refusal(*words):
        result = await asyncio.to_thread(CliRunner().invoke, main, [*site.words, *map(str, words)])
        assert result.exit_code in (1, 2)
        return result.output

    await site.pay(1)
    (text := tmp_path / "text").write_text("secret")
    text.chmod(0o644)
    async with running_nats(tmp_path) as server:
        await server.add_stream()
        nats = "--nats", server.address, "--once"
        assert "check --from" in await refusal(*nats, "--from", 10**6)
        await site.once(server)
        for words, problem in (
            ((), "exactly one"), ((*nats, "--kafka", server.address), "exactly one"),
            (("--nats", f"nats://a:b@{server.address}"), "--nats: must be HOST:PORT"),
            ((*nats, "--topic", "a.>"), "--topic: must be"), ((*nats, "--user", "a"), "needs --password-file"),
            ((*nats, "--password-file", text), "chmod 600"), ((*nats, "--ca-file", text), "--ca-file: must be"),
            ((*nats, "--metrics", "7197"), "--metrics: must be"), ((*nats, "--auditor", "../x"), "must be 1 to 20"),
            ((*nats, "--auditor", "x"), "`kibubu feed certificate x` creates it"),
            ((*nats, "--topic", "other"), "belongs to nats:kibubu.events"),
            ((*nats, "--state", text), "is not a state file"), ((*nats, "--state", text / "x"), "--state: "),
        ):  # fmt: skip
            assert problem in await refusal(*words)
        saved = json.loads(site.state.read_text())
        for place in ([-1, 0], [1 << 47, 0], [1, 1 << 32]):
            site.state.write_text(json.dumps(saved | {"stored_to": place}))
            assert "$.stored_to" in await refusal(*nats)
        site.state.write_text(json.dumps(saved).replace("/kibubu/", "/kibubu/1"))
        assert "belongs to another ledger" in await refusal(*nats)
        assert (text.read_text(), len((await server.partitions())[0])) == ("secret", 2)
