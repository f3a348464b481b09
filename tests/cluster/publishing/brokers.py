"""The brokers of these tests: Debian's nats-server, and the mock cluster of librdkafka in a process of its own."""

import asyncio
import json
import shutil
import signal
import subprocess
import sys
from contextlib import asynccontextmanager, closing

import nats
import pytest
from confluent_kafka import Consumer, TopicPartition

from cluster.packages import TEST_PACKAGES, ensure_packages
from tests.ussd_edge.redis_servers import held_port

TOPIC = "kibubu.events"
_MOCK_CLUSTER = f"""
import sys, confluent_kafka
owner = confluent_kafka.Producer({{"test.mock.num.brokers": 3, "log_level": 0}})
print(",".join(f"{{one.host}}:{{one.port}}" for one in owner.list_topics("{TOPIC}", 30).brokers.values()), flush=True)
sys.stdin.read()
"""


class _Process:
    def pause(self):
        """It keeps its connections, and answers nothing."""
        self._process.send_signal(signal.SIGSTOP)

    def resume(self):
        self._process.send_signal(signal.SIGCONT)

    def kill(self):
        self._process.kill()
        self._process.communicate()


class Nats(_Process):
    option = "--nats"

    def __init__(self, folder, port, settings, login):
        self.address, self._login, self._file = f"127.0.0.1:{port}", login, folder / "nats.conf"
        self._file.write_text(f'listen: "{self.address}"\njetstream {{ store_dir: "{folder}" }}\n{settings}')

    def start(self):
        self._process = subprocess.Popen(["nats-server", "-c", self._file], stderr=subprocess.DEVNULL)

    @asynccontextmanager
    async def jetstream(self):
        async def ignore(_):
            """The server may still be starting."""

        waiting = {"reconnect_time_wait": 0.05, "max_reconnect_attempts": 1_000, "error_cb": ignore}
        client = await nats.connect(self.address, **waiting, **self._login)
        try:
            yield client.jetstream(timeout=30)
        finally:
            await client.close()

    async def add_stream(self, **settings):
        async with self.jetstream() as streams:
            await streams.add_stream(name="KIBUBU", subjects=[f"{TOPIC}.>"], **settings)

    async def partitions(self):
        """Return the stream's events as one partition."""
        async with self.jetstream() as streams:
            last = (await streams.stream_info("KIBUBU")).state.last_seq
            stored = [await streams.get_msg("KIBUBU", number) for number in range(1, last + 1)]
        assert {one.headers["Content-Type"] for one in stored} <= {"application/cloudevents+json"}
        return [[json.loads(one.data) for one in stored]]


class Kafka(_Process):
    option = "--kafka"

    def __init__(self):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self._process = subprocess.Popen([sys.executable, "-c", _MOCK_CLUSTER], **pipes)
        self.address = self._process.stdout.readline().strip()

    async def partitions(self):
        return await asyncio.to_thread(self._read)

    def _read(self):
        settings = {"bootstrap.servers": self.address, "group.id": "test", "enable.auto.commit": False}
        with closing(Consumer(settings | {"fetch.wait.max.ms": 10})) as consumer:
            starts = [TopicPartition(TOPIC, one, 0) for one in consumer.list_topics(TOPIC, 30).topics[TOPIC].partitions]
            count, found = sum(consumer.get_watermark_offsets(one, 30)[1] for one in starts), [[] for _ in starts]
            consumer.assign(starts)
            for one in consumer.consume(count, 30) if count else ():
                found[one.partition()].append(event := json.loads(one.value()))
                assert (one.key() or b"").decode() == event.get("partitionkey", "")
                assert one.headers() == [("content-type", b"application/cloudevents+json")]
        return found


@asynccontextmanager
async def running_nats(folder, settings="", **login):
    ensure_packages({"nats-server": TEST_PACKAGES["nats-server"]})
    if shutil.which("nats-server") is None:
        pytest.skip("Debian's nats-server is not here and cannot be installed")
    with held_port() as port:
        server = Nats(folder, port, settings, login)
        server.start()
        try:
            yield server
        finally:
            server.kill()
