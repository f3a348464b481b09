"""Rates from pages of metrics as prometheus_client writes them."""

import socket
import time

import pytest
from prometheus_client import CollectorRegistry, Counter, Gauge, generate_latest, start_http_server

from console.monitoring import FRESH_S, WINDOW_S, Meters, fetch_all


class Process:
    def __init__(self):
        self.registry = registry = CollectorRegistry()
        self.payments = Counter("kibubu_payments", "", ["kind", "outcome"], registry=registry)
        self.steps = Counter("kibubu_ussd_steps", "", ["gateway", "outcome"], registry=registry)
        self.queues = Gauge("kibubu_queue_entries", "", ["queue"], registry=registry)

    def pay(self, count):
        self.payments.labels("send_money", "ok").inc(count)


@pytest.fixture
def clock(monkeypatch):
    """Also prometheus_client's, which notes by it when a counter was made."""
    now_s = [1_795_500_000.0]
    monkeypatch.setattr(time, "time", lambda: now_s[0])
    return now_s


def meters_of(processes, clock):
    def fetch(addresses, path):
        return [generate_latest(one.registry) if isinstance(one, Process) else one for one in processes]

    return Meters([f"p{at}" for at in range(len(processes))], lambda: clock[0], fetch)


def test_the_rate_is_of_the_whole_life_then_of_the_last_minute_and_survives_a_restart(clock):
    processes = [Process()]
    meters, rates = meters_of(processes, clock), []
    processes[0].pay(0)
    for seconds, count in ((100, 1_000), (WINDOW_S / 2, 60), (WINDOW_S / 2, 180), (WINDOW_S / 2, 0)):
        clock[0] += seconds
        processes[0].pay(count)
        rates.append(meters.read().payments_per_s)
    processes[0] = Process()
    processes[0].pay(50)
    clock[0] += 10
    assert [*rates, meters.read().payments_per_s] == [10, 2, 4, 3, 5]


def test_rates_add_up_and_the_longest_queue_counts(clock):
    processes = [Process(), Process()]
    for one, length in zip(processes, (7, 3), strict=True):
        one.steps.labels("at", "menu").inc(90)
        one.steps.labels("at", "error").inc(10)
        one.steps.labels("unused", "menu")
        one.queues.labels("payments").set(length)
    clock[0] += 10
    reading = meters_of(processes, clock).read()
    assert (reading.gateways, reading.queues) == ({"USSD at": [20, 2]}, {"payments": 7})


def test_own_api_is_named_after_the_brand(clock, as_operator):
    as_operator(brand="Acme Cash")
    page = b'kibubu_api_requests_total{dialect="kibubu"} 1\nkibubu_api_requests_total{dialect="mtn"} 1\n'
    assert set(meters_of([page], clock).read().gateways) == {"API Acme Cash", "API mtn"}


def test_many_viewers_share_one_reading(clock):
    meters = meters_of([Process()], clock)
    first = meters.read()
    assert meters.read() is first
    clock[0] += FRESH_S
    assert meters.read() is not first


def test_what_gives_no_metrics_is_silent_and_an_idle_process_is_not(clock):
    odd = b'kibubu_held_transfers NaN\nkibubu_sms_queue_length +Inf\nkibubu_api_requests_total{a="b"} 1\n'
    reading = meters_of([None, b"<html>", b"kibubu_payments_total{\xff", Process(), odd], clock).read()
    assert (reading.silent, reading.queues) == (["p0", "p1", "p2"], {})


def test_pages_are_fetched_past_any_proxy(monkeypatch):
    server, _ = start_http_server(0, "127.0.0.1", Process().registry)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        nobody = f"127.0.0.1:{closed.getsockname()[1]}"
        monkeypatch.setenv("http_proxy", f"http://{nobody}")
        monkeypatch.setattr("console.monitoring._FETCH_S", 60)
        try:
            page, nothing = fetch_all([f"127.0.0.1:{server.server_port}", nobody], "/metrics")
        finally:
            server.shutdown()
            server.server_close()
    assert (b"kibubu_payments" in page, nothing) == (True, None)
