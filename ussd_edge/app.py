"""This module is the edge's HTTP application, which serves all gateways, with its metrics and readiness probes.

It never logs the content of a request. It tracks active sessions for gateways that query a status by the session's ID
alone. Only the event loop updates the metrics, so they need no locks.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
import time
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import accumulate
from pathlib import Path

import grpc
from msgspec import Struct
from prometheus_client import CollectorRegistry, Gauge
from prometheus_client.core import CounterMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.utils import floatToGoString

from kibubu_client import Client, InvalidRequestError, KibubuError
from kibubu_client.currencies import currency_of
from kibubu_shared.process.addresses import Network, caller_address
from kibubu_shared.process.rates import RateLimit
from kibubu_shared.process.readiness import NO_LEADER, Readiness
from ussd_edge import browser, limits
from ussd_edge.catalogues import Languages, load_words
from ussd_edge.gateways import GATEWAYS
from ussd_edge.gateways.interface import (
    BadRequestError,
    Gateway,
    HttpCall,
    NoSuchPathError,
    OutgoingScreen,
    Phase,
    Step,
)
from ussd_edge.guard import Access, ForbiddenError, Refusal, admitted
from ussd_edge.http_response import Response
from ussd_edge.http_server import Request
from ussd_edge.ledger.caches import InstitutionCache
from ussd_edge.lockstep import NEXT_STAGE
from ussd_edge.menu import texts
from ussd_edge.menu.layouts import CLASSIC, Layout
from ussd_edge.menu.paging import Screen
from ussd_edge.sessions import Sealer, store_key
from ussd_edge.steps import Steps
from ussd_edge.store import SessionStore, StoreDownError, records_in

_BUCKETS_S = (0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, float("inf"))
_MISSING_PAYMENT_ID = hashlib.sha256(b"kibubu edge: is there a leader").digest()[:16]
STORE_PROBE_S = 5
PREFIX = "/ussd/"
_SIGNALS = (Phase.STATUS, Phase.END)
_NOT_FOUND = Response(404, b"no such path")
_log = logging.getLogger("kibubu.ussd")


async def _note_activity(store: SessionStore, gateway: Gateway, step: Step, *, ends: bool) -> None:
    key = _activity_key(gateway, step)
    with contextlib.suppress(StoreDownError, TimeoutError):
        async with asyncio.timeout(limits.ACTIVITY_DEADLINE_S):
            await (store.drop(key) if ends else store.put(key, "1", limits.SESSION_S_MAX))


async def _is_session_active(store: SessionStore, gateway: Gateway, step: Step) -> bool:
    """Return whether the session is active.

    If the store does not answer, return True, or the gateway would end a session that survives the store's failover.
    """
    with contextlib.suppress(StoreDownError, TimeoutError):
        async with asyncio.timeout(limits.ACTIVITY_DEADLINE_S):
            return await store.get(_activity_key(gateway, step)) is not None
    return True


def _activity_key(gateway: Gateway, step: Step) -> str:
    return store_key("active", gateway.name, step.session_id)


class StepMetrics:
    """A Prometheus collector of step counts and durations."""

    def __init__(self, gateways: Iterable[str]) -> None:
        self.steps = defaultdict[tuple[str, str], int](int)  # by gateway and outcome
        self.endings = defaultdict[tuple[str, str], int](int)  # by gateway and ending
        self._buckets = {name: [0] * len(_BUCKETS_S) for name in gateways}
        self._sums_s = dict.fromkeys(self._buckets, 0.0)

    def answered(self, gateway: str, outcome: str, seconds: float) -> None:
        self.steps[gateway, outcome] += 1
        self._buckets[gateway][bisect_left(_BUCKETS_S, seconds)] += 1
        self._sums_s[gateway] += seconds

    def collect(self) -> Iterator[Metric]:
        for name, about, label, counts in (
            ("kibubu_ussd_steps", "USSD requests answered", "outcome", self.steps),
            ("kibubu_ussd_sessions_ended", "Sessions that a gateway reported as ended", "ending", self.endings),
        ):
            counter = CounterMetricFamily(name, about, labels=["gateway", label])
            for labels, count in dict(counts).items():  # a copy, because this runs on the scraper's thread
                counter.add_metric(labels, count)
            yield counter
        seconds = HistogramMetricFamily("kibubu_ussd_step_seconds", "Time to answer a USSD request", labels=["gateway"])
        for gateway, buckets in self._buckets.items():
            bounds = zip(map(floatToGoString, _BUCKETS_S), accumulate(buckets[:]), strict=True)
            seconds.add_metric([gateway], list(bounds), self._sums_s[gateway])
        yield seconds


async def probe_ledger(client: Client) -> str:
    """Return why the edge is not ready, or "". It makes a linearizable read of a payment that does not exist, which
    only a leader with a majority can answer.
    """
    try:
        await client.lookup_payment(_MISSING_PAYMENT_ID)
    except InvalidRequestError as error:
        return f"the nodes refuse this edge: {error}"
    except KibubuError as error:
        is_refused = getattr(error.__cause__, "code", lambda: None)() is grpc.StatusCode.PERMISSION_DENIED
        return f"the nodes refuse this edge: {error}" if is_refused else NO_LEADER
    return ""


async def watch_store(store: SessionStore, registry: CollectorRegistry) -> None:
    """Write to the store until cancelled, so that its failure shows in the metrics before a customer dials."""
    is_down = Gauge("kibubu_ussd_store_down_info", "1 if the edge cannot write to its session store", registry=registry)
    try:
        while True:
            try:
                async with asyncio.timeout(STORE_PROBE_S):
                    await store.put_session("kibubu:ussd:probe", "1", STORE_PROBE_S)
                is_down.set(0)
            except StoreDownError, TimeoutError:
                is_down.set(1)
            await asyncio.sleep(STORE_PROBE_S)
    finally:
        await store.close()


@dataclass(frozen=True, slots=True)
class GatewaySettings:
    access: Access = field(default_factory=Access)
    steps_per_second_max: int = limits.GATEWAY_STEPS_PER_SECOND_MAX
    answer_ms_max: int = limits.ANSWER_MS_MAX  # the gateway's timeout, minus the network delay
    screen_septets_max: int | None = None  # None means the provider's default
    repeats_requests: bool = True


@dataclass(frozen=True, slots=True)
class EdgeSettings:
    """The edge's settings. `gateways` holds the enabled gateways by name, and all other gateways get 404."""

    currency: str
    service_code: str
    gateways: Mapping[str, GatewaySettings]
    session_key: bytes
    handset_steps_per_minute_max: int = limits.HANDSET_STEPS_PER_MINUTE_MAX
    default_language: str = "en"
    browser_phone: bool = False
    sms_file: Path | None = None  # the SMS outbox's file, which the browser phone shows
    trusted_proxies: tuple[Network, ...] = ()  # proxies whose X-Forwarded-For header is trusted
    customer_care: str = ""
    layout: Layout = CLASSIC
    refuse_dialled_pin: bool = False
    demo_phones: tuple[str, ...] = ()


class _Route(Struct, frozen=True):
    """A configured gateway."""

    gateway: Gateway
    access: Access | None  # None if the gateway is open to everybody
    rate: RateLimit
    within_s: float  # the time allowed for building a screen


def _route_of(name: str, settings: GatewaySettings) -> _Route:
    gateway = GATEWAYS[name]
    return _Route(
        replace(
            gateway,
            screen_septets_max=settings.screen_septets_max or gateway.screen_septets_max,
            repeats_are_ambiguous=gateway.repeats_are_ambiguous and settings.repeats_requests,
        ),
        None if settings.access == Access() else settings.access,
        RateLimit(settings.steps_per_second_max, 1.0, keys_max=1),
        settings.answer_ms_max / 1_000 - (limits.ACTIVITY_DEADLINE_S if gateway.asks_status else 0),
    )


class UssdApp:
    """The HTTP application. `start` calls `make_client` and `make_store` once."""

    def __init__(
        self,
        make_client: Callable[[], Client],
        make_store: Callable[[], SessionStore],
        settings: EdgeSettings,
        registry: CollectorRegistry,
        *,
        clock_ms: Callable[[], int] = lambda: time.time_ns() // 1_000_000,
    ) -> None:
        self._make_client, self._make_store, self._clock_ms = make_client, make_store, clock_ms
        self._settings = settings
        self._words_of = load_words(currency_of(settings.currency), settings.customer_care, settings.layout)
        self._words = self._words_of[settings.default_language]
        phone = browser.BrowserPhone(
            settings.service_code, settings.gateways, settings.layout, settings.demo_phones, settings.sms_file
        )
        self._phone = phone if settings.browser_phone else None
        self._routes = {PREFIX + name: _route_of(name, one) for name, one in settings.gateways.items()}
        self._warned: set[tuple[str, Refusal]] = set()
        self._handset_rate = RateLimit(settings.handset_steps_per_minute_max, 60.0, keys_max=limits.HANDSETS_MAX)
        self._metrics = StepMetrics(settings.gateways)
        registry.register(self._metrics)

    def start(self) -> None:
        """Connect to the nodes and the session store. Call it in the event loop, before any other method."""
        settings = self._settings
        self._client, self._store = client, store = self._make_client(), self._make_store()
        records = records_in(store, Sealer(settings.session_key, settings.layout.fingerprint), self._clock_ms)
        languages = Languages(client, records, settings.currency, settings.default_language, self._words_of)
        self.institutions = InstitutionCache(client, settings.currency)
        self._steps = Steps(client, records, self._words_of, languages, self.institutions, settings.refuse_dialled_pin)
        self._readiness = Readiness(partial(probe_ledger, client))
        client.screen_reads.start()
        self.institutions.start()

    async def close(self) -> None:
        await self.institutions.close()
        await self._client.close()
        await self._store.close()

    async def answer(self, request: Request) -> Response:
        route, rest = self._routes.get(request.path), ""
        if route is None:
            own_path = "/".join(request.path.split("/", 3)[:3])
            route, rest = self._routes.get(own_path), request.path[len(own_path) :]
            if route is None:
                return await self._other_path(request)
        gateway, started_s = route.gateway, time.monotonic()
        step = self._step_of(route, request, rest, started_s)
        if isinstance(step, Response):
            return step
        token, is_signal = "", step.phase in _SIGNALS
        if is_signal:
            screen = await self._signal(gateway, step)
        elif step.tail is None and step.phase is not Phase.INPUT:
            screen = Screen(self._words(texts.NOT_IN_USE), ends=True, outcome="unknown_service_code")
        elif not self._handset_rate.allows(step.msisdn, started_s):
            screen = Screen(self._words(texts.TOO_OFTEN), ends=True, outcome="handset_too_often")
        else:
            await NEXT_STAGE
            try:
                screen, token = await self._steps.take(gateway, step, route.within_s)
            except Exception as error:
                # Log only the error's type, because its message may contain a customer's input.
                _log.error("a step failed: %s", type(error).__name__)
                screen = Screen(self._words(texts.BROKEN), ends=True, outcome="error")
        if gateway.asks_status and not is_signal:
            await _note_activity(self._store, gateway, step, ends=screen.ends)
        response = gateway.render(step, OutgoingScreen(screen.fitted, screen.ends, token))
        self._metrics.answered(gateway.name, screen.outcome, time.monotonic() - started_s)
        return response

    async def _other_path(self, request: Request) -> Response:
        if request.method != "GET":
            return _NOT_FOUND
        if request.path == "/livez":
            return Response(200, b"ok")
        if request.path == "/healthz":
            reason = await self._readiness.reason()
            return Response(503 if reason else 200, (reason or "ok").encode())
        page = self._phone.answer(request.path, request.query) if self._phone is not None else None
        return _NOT_FOUND if page is None else Response(200, page[0], browser.HEADERS, page[1])

    def _step_of(self, route: _Route, request: Request, path: str, now_s: float) -> Step | Response:
        """Check the gateway's guards and rate, and parse its request. Return the response if it is refused."""
        settings, gateway = self._settings, route.gateway
        if request.method not in gateway.methods:
            allowed = ", ".join(sorted(gateway.methods))
            return Response(405, f"only {allowed}".encode(), ((b"allow", allowed.encode()),))
        if request.body is None:
            self._metrics.steps[gateway.name, "bad_request"] += 1
            return Response(413, f"body: at most {limits.BODY_BYTES_MAX} bytes".encode())
        address = request.address
        if settings.trusted_proxies:
            seen = {"client": (address,), "headers": request.headers.items()}
            address = caller_address(seen, settings.trusted_proxies)
        call = HttpCall(
            request.method, path, request.query, request.headers, request.body, address, request.certificate,
            settings.currency,
        )  # fmt: skip
        try:
            if route.access is not None:
                call = admitted(route.access, gateway, call)
            if not route.rate.allows("", now_s):
                self._metrics.steps[gateway.name, "gateway_too_often"] += 1
                return Response(429, b"too many requests", ((b"retry-after", b"1"),))
            return gateway.parse(call, settings.service_code)
        except ForbiddenError as error:
            self._metrics.steps[gateway.name, "forbidden"] += 1
            self._warn_once(gateway, error.refusal)
            return Response(403, b"wrong gateway secret, signature or address")
        except NoSuchPathError:
            return _NOT_FOUND
        except BadRequestError as error:
            self._metrics.steps[gateway.name, "bad_request"] += 1
            return Response(400, str(error).encode())

    def _warn_once(self, gateway: Gateway, refusal: Refusal) -> None:
        """Log which guard refused a call, once for each gateway and guard. The response does not reveal it."""
        if (gateway.name, refusal) not in self._warned:
            self._warned.add((gateway.name, refusal))
            _log.warning("gateways.%s.%s", gateway.name, refusal.value)

    async def _signal(self, gateway: Gateway, step: Step) -> Screen:
        """Answer a gateway that asks whether a session is active, or reports its end."""
        if step.phase is Phase.STATUS:
            return Screen("", ends=not await _is_session_active(self._store, gateway, step), outcome="status")
        self._metrics.endings[gateway.name, step.ending] += 1
        if gateway.asks_status:
            await _note_activity(self._store, gateway, step, ends=True)
        return Screen("", ends=True, outcome="ended")
