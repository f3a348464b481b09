"""Serves /metrics. Its collectors run on the HTTP server's threads, and some of them read the ledger."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterable, Mapping
from types import MappingProxyType
from wsgiref.types import StartResponse, WSGIEnvironment

from prometheus_client import CollectorRegistry, make_wsgi_app

_log = logging.getLogger("kibubu.process")
Pages = Mapping[str, Callable[[str], bytes]]  # path -> function from a query string to JSON; may raise ValueError
NO_PAGES: Pages = MappingProxyType({})


class MetricsPage:
    def __init__(self, registry: CollectorRegistry, others: Pages = NO_PAGES) -> None:
        self._others = others
        self._page = make_wsgi_app(registry)
        self._collecting = threading.Lock()
        self._is_closed = False

    def __call__(self, request: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        with self._collecting:
            if self._is_closed:
                start_response("503 Service Unavailable", [])
                return [b"this process stops"]
            try:
                if other := self._others.get(request.get("PATH_INFO", "")):
                    return _answered(other, request.get("QUERY_STRING", ""), start_response)
                return list(self._page(request, start_response))
            except Exception:  # Otherwise the server prints a multi-line traceback that bypasses the log.
                _log.exception("the metrics could not be collected")
                start_response("500 Internal Server Error", [])
                return [b"the metrics could not be collected"]

    def close(self) -> None:
        """Stop serving metrics. No collector is running once this returns."""
        with self._collecting:
            self._is_closed = True


def _answered(page: Callable[[str], bytes], query: str, start_response: StartResponse) -> list[bytes]:
    try:
        body = page(query)
    except ValueError:
        start_response("400 Bad Request", [])
        return [b"this query has no answer"]
    start_response("200 OK", [("Content-Type", "application/json")])
    return [body]
