"""Publishes to Kafka with librdkafka's idempotent producer, which keeps each partition's order across retries."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from typing import Any

from confluent_kafka import KafkaError, KafkaException, Producer

from cluster.publishing.broker import CONTENT_TYPE, Connection, Message, Outage, PublishingError

_WAIT_S, _METADATA_WAIT_S, _SLOW_WAITS = 0.5, 5.0, 10
_ANY_PARTITION = -1
_log = logging.getLogger("kibubu.publisher")


def producer_settings(connection: Connection) -> dict[str, Any]:
    protocols = ("SASL_SSL", "SASL_PLAINTEXT") if connection.user else ("SSL", "PLAINTEXT")
    settings = {
        "bootstrap.servers": ",".join(connection.servers),
        "client.id": "kibubu",
        "acks": "all",
        "enable.idempotence": True,
        # A message that expired or was rejected must not be overtaken by a later one.
        "message.timeout.ms": 0,
        "enable.gapless.guarantee": True,
        "partitioner": "murmur2_random",  # as in the Java client, so that other topics can be partitioned alike
        "compression.type": "lz4",
        "security.protocol": protocols[not connection.uses_tls],
        "ssl.ca.location": connection.ca_file and str(connection.ca_file),
        "ssl.certificate.location": connection.cert_file and str(connection.cert_file),
        "ssl.key.location": connection.key_file and str(connection.key_file),
        "sasl.mechanism": connection.sasl_mechanism if connection.user else None,
        "sasl.username": connection.user or None,
        "sasl.password": connection.password or None,
    }
    return {name: value for name, value in settings.items() if value is not None}


class KafkaBroker:
    def __init__(self, connection: Connection, outage: Outage) -> None:
        """Begin to connect in the background. Raises PublishingError for unusable settings."""
        self._topic, self._outage, self._failures = connection.topic, outage, list[KafkaError]()
        connection.tls_context()  # its errors name the option
        # The client reports connection errors to `error_cb`, so its log would repeat them.
        own = {"error_cb": self._note_error, "on_delivery": self._note_delivery, "logger": _log, "log_level": 2}
        try:
            self._producer = Producer(producer_settings(connection) | own)
        except KafkaException as error:
            raise PublishingError(f"Kafka's client refused the settings: {error.args[0].str()}") from error

    def _note_error(self, error: KafkaError) -> None:
        if error.fatal():
            self._failures.append(error)
        else:
            self._outage.report(error.str())

    def _note_delivery(self, error: KafkaError | None, _message: object) -> None:
        if error is not None:
            self._failures.append(error)

    async def publish(self, messages: Sequence[Message]) -> None:
        headers: Any = [("content-type", CONTENT_TYPE.encode())]
        try:
            for one in messages:
                for partition in [_ANY_PARTITION] if one.key else await self._partitions():
                    self._producer.produce(self._topic, one.body, one.key or None, partition, headers=headers)
            waits = 0
            while await asyncio.to_thread(self._producer.flush, _WAIT_S) and not self._failures:
                if (waits := waits + 1) >= _SLOW_WAITS:
                    self._outage.report("Kafka has not acknowledged the events")
        except KafkaException as error:
            self._failures.append(error.args[0])
        if self._failures:
            raise PublishingError(f"Kafka refused an event for the topic {self._topic}: {self._failures[0].str()}")
        self._outage.end()

    async def _partitions(self) -> list[int]:
        while True:
            try:
                found = await asyncio.to_thread(self._producer.list_topics, self._topic, _METADATA_WAIT_S)
                if partitions := list(found.topics[self._topic].partitions):
                    return partitions
                self._outage.report(f"the topic {self._topic} has no partitions")
            except KafkaException as error:
                self._outage.report(error.args[0].str())
            await asyncio.sleep(_WAIT_S)

    async def close(self) -> None:
        self._producer.purge()  # the next run sends these messages again
        self._producer.poll(0)
