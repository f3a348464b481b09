"""This module reads the processes' rates, queue lengths and SMS outcomes, and measures the fraud model's calibration.

Rates and queue lengths are read from the processes' metrics on demand, so the console needs no Prometheus.
"""

from __future__ import annotations

import asyncio
import json
import logging
import math
import re
import threading
import time
import urllib.error
import urllib.request
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from http.client import HTTPException
from typing import NamedTuple

from kibubu.review.v1 import review_pb2, review_pb2_grpc
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.metrics_core import Metric
from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.registry import Collector

from console.index.tables import place_of, position_and_offset
from kibubu_client import KibubuError
from kibubu_client.leader import LeaderCaller
from kibubu_client.operator import current_operator

WINDOW_S, FRESH_S = 60.0, 1.5
_FETCH_S, _BYTES_MAX = 1.0, 8 << 20
_STARTED = "started"  # the time of the process's first counter, which is the only start time that it exports
_CREATED = re.compile(r"^\w+_created(?:\{.*\})? ([0-9]+(?:\.[0-9]+)?(?:e\+[0-9]{1,2})?)$", re.MULTILINE)
_GATEWAYS = {
    "kibubu_ussd_steps_total": ("USSD", "gateway", {
        "error", "store_down", "unknown", "not_applied", "bad_request", "forbidden", "gateway_too_often",
    }),
    "kibubu_api_requests_total": ("API", "dialect", {"unavailable", "unknown_outcome", "older_release", "fault"}),
    "kibubu_sms_texts_total": ("SMS", "", {"failed", "throttled", "refused", "too_old"}),
}  # fmt: skip
_QUEUES = {
    "kibubu_callback_queue_length": "callbacks",
    "kibubu_sms_queue_length": "texts",
    "kibubu_held_transfers": "held",
}
_WANTED = ("kibubu_payments_total", "kibubu_queue_entries", *_GATEWAYS, *_QUEUES)
_DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))
Sample = dict[tuple[str, tuple[tuple[str, str], ...]], float]
MATURE_S = 7 * 86_400.0  # customers have usually complained by then
CALIBRATE_EVERY_S = 60.0
PAGE_LABELS, LABELS_MAX = 500, 100_000  # labels for each call, and for each pass
LABELS_DEADLINE_S = 5.0
_log = logging.getLogger("kibubu.review")


def fetch_all(addresses: Sequence[str], path: str) -> list[bytes | None]:
    """Fetch a path from all addresses concurrently. An address that did not answer yields None."""

    def fetch(address: str) -> bytes | None:
        try:
            with _DIRECT.open(f"http://{address}{path}", timeout=_FETCH_S) as answer:
                return bytes(answer.read(_BYTES_MAX))
        except (OSError, HTTPException, ValueError) as error:
            if isinstance(error, urllib.error.HTTPError):
                error.close()
            return None

    with ThreadPoolExecutor(max(len(addresses), 1)) as threads:
        return list(threads.map(fetch, addresses))


class SmsRecord(NamedTuple):
    place: int  # the feed place of the event that the SMS is about
    party: str
    outcome: str
    time_ns: int


def fetch_sms(outboxes: Sequence[str], places: Iterable[int]) -> list[bytes | None]:
    """Return each outbox's response about the SMS of these events, or None if it did not answer."""
    return fetch_all(outboxes, "/texts?" + "&".join("event={}.{}".format(*position_and_offset(one)) for one in places))


def sms_records(answers: Iterable[bytes | None]) -> list[SmsRecord]:
    """Merge the responses of the outboxes. An SMS counts as sent if any outbox has sent it."""
    records = {}
    for answer in answers:
        for text_id, outcome, time_ns in json.loads(answer) if answer and answer.startswith(b"[") else ():
            position, offset, party = text_id.split(".")
            if text_id not in records or outcome == "sent":
                records[text_id] = SmsRecord(place_of(int(position), int(offset)), party, outcome, time_ns)
    return list(records.values())


@dataclass(slots=True)
class Reading:
    """Current rates and queue lengths.

    Rates cover the observed part of the last minute, or a process's whole uptime at the first reading.
    """

    payments_per_s: float = 0.0
    # total and error rates
    gateways: dict[str, list[float]] = field(default_factory=lambda: defaultdict(lambda: [0.0, 0.0]))
    queues: Counter[str] = field(default_factory=Counter)
    silent: list[str] = field(default_factory=list)


class Meters:
    def __init__(
        self, addresses: Sequence[str], time_s: Callable[[], float] = time.time,
        fetch: Callable[[Sequence[str], str], list[bytes | None]] = fetch_all,
    ) -> None:  # fmt: skip
        self.addresses, self._time_s, self._fetch = addresses, time_s, fetch
        self._samples: dict[str, deque[tuple[float, Sample]]] = defaultdict(deque)
        self._lock = threading.Lock()
        self._last = (0.0, Reading())

    def read(self) -> Reading:
        with self._lock:
            if not 0 <= self._time_s() - self._last[0] < FRESH_S:
                reading = Reading()
                for address, body in zip(self.addresses, self._fetch(self.addresses, "/metrics"), strict=True):
                    if sample := _parsed(body or b""):
                        self._add(reading, self._samples[address], sample)
                    else:
                        reading.silent.append(address)
                self._last = self._time_s(), reading
            return self._last[1]

    def _add(self, reading: Reading, earlier: deque[tuple[float, Sample]], sample: Sample) -> None:
        now_s, started_s = self._time_s(), sample.get((_STARTED, ()), 0.0)
        while earlier and (earlier[0][0] < now_s - WINDOW_S or earlier[0][1].get((_STARTED, ())) != started_s):
            earlier.popleft()
        then_s, then = earlier[0] if earlier else (started_s, {})
        earlier.append((now_s, sample))
        for (name, pairs), value in sample.items():
            labels, rate = dict(pairs), max(value - then.get((name, pairs), 0.0), 0.0) / max(now_s - then_s, 1.0)
            if name == "kibubu_payments_total":
                reading.payments_per_s += rate
            elif name in _GATEWAYS and value:
                kind, label, errors = _GATEWAYS[name]
                gateway = labels.get(label, "")
                if (label, gateway) == ("dialect", "kibubu"):  # Staff know the operator's own routes by its brand.
                    gateway = current_operator().brand
                rates = reading.gateways[f"{kind} {gateway}".strip()]
                rates[0] += rate
                rates[1] += rate * (labels.get("outcome") in errors)
            elif queue := labels.get("queue") or _QUEUES.get(name):
                reading.queues[queue] = max(reading.queues[queue], int(value))


def _parsed(body: bytes) -> Sample:
    """Return the wanted samples, or {} if the body contains no Kibubu metrics."""
    page = body.decode(errors="replace")
    text = "".join(f"{line}\n" for line in page.splitlines() if line.startswith(_WANTED))
    try:
        samples = [one for family in text_string_to_metric_families(text) for one in family.samples]
    except ValueError, IndexError:
        return {}
    found = {(one.name, tuple(sorted(one.labels.items()))): one.value for one in samples if math.isfinite(one.value)}
    if found or "# TYPE kibubu_" in page:  # an edge that has had no request has none of the wanted metrics
        found[_STARTED, ()] = min(map(float, _CREATED.findall(page)), default=0.0)
    return found


@dataclass(frozen=True, slots=True)
class Calibration:
    rows: int = 0  # labelled payments that the model has scored
    fraud_share: float = 0.0
    score_share: float = 0.0  # the mean predicted probability


def calibration_of(labels: Iterable[review_pb2.Label]) -> Calibration:
    scored = [(label.score_ppm / 1e6, label.is_fraud) for label in labels if label.model_version]
    if not scored:
        return Calibration()
    probabilities, frauds = zip(*scored, strict=True)
    return Calibration(len(scored), sum(frauds) / len(scored), sum(probabilities) / len(scored))


class CalibrationWatch(Collector):
    """Collects the metrics of the fraud model's calibration.

    For payments with a mature label, they compare the mean predicted probability with the share that was fraud. Most
    labels are of held payments, so both figures mainly describe those.

    `run` reads the ledger's labels at intervals, and the metrics show the last result.
    """

    def __init__(self, time_ns: Callable[[], int] = time.time_ns) -> None:
        self._time_ns = time_ns
        self.now = Calibration()
        self._read_ns = time_ns()  # the start time until the first read

    def collect(self) -> Iterator[Metric]:
        for name, help_text, value in (
            ("kibubu_fraud_matured_rows", "Scored payments whose label is old enough to be final", self.now.rows),
            ("kibubu_fraud_matured_fraud_share", "Share of fraud among final labels", self.now.fraud_share),
            ("kibubu_fraud_matured_score_share", "Mean score of payments with a final label", self.now.score_share),
            ("kibubu_fraud_matured_read_timestamp_seconds", "When the labels were last read", self._read_ns / 1e9),
        ):
            yield GaugeMetricFamily(name, help_text, value=value)

    async def run(self, leader: LeaderCaller) -> None:
        while True:
            try:
                self.now = calibration_of(await self._labels(leader))
                self._read_ns = self._time_ns()
            except KibubuError as error:
                _log.warning("the fraud labels could not be read: %s", type(error).__name__)
            await asyncio.sleep(CALIBRATE_EVERY_S)

    async def _labels(self, leader: LeaderCaller) -> list[review_pb2.Label]:
        until_ns, token = self._time_ns() - int(MATURE_S * 1e9), ""
        found: list[review_pb2.Label] = []
        while len(found) < LABELS_MAX:
            request = review_pb2.ListLabelsRequest(page_size=PAGE_LABELS, page_token=token, until_ns=until_ns)
            response = await leader.call(review_pb2_grpc.ReviewServiceStub, "ListLabels", request, LABELS_DEADLINE_S)
            found += response.labels
            if not (token := response.next_page_token):
                break
        return found
