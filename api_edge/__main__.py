"""Serves the HTTP APIs for businesses. Run it as `python -m api_edge --config FILE`."""

from __future__ import annotations

import sys
from functools import partial

from api_edge.app import build_app
from api_edge.config import load_config
from api_edge.limits import CONNECTIONS_MAX, LEDGER_DEADLINE_S, STOP_S
from kibubu_client import Client
from kibubu_client.tls_source import source_of
from kibubu_shared.process import http
from kibubu_shared.process.start import begin, refuse
from kibubu_shared.process.tuning import allow_files, freeze_startup_objects


def main() -> int:
    config, registry = begin(
        "api",
        "python -m api_edge",
        __doc__,
        load_config,
        lambda config: source_of(config.tls),
        https=lambda config: config.https,
    )
    make_client = partial(Client, config.nodes, config.tls, deadline_s=LEDGER_DEADLINE_S)
    try:
        app = build_app(make_client, config.settings, registry)
    except ValueError as error:
        refuse("api", error)
    allow_files()  # each callback in flight needs its own connection
    freeze_startup_objects()
    http.serve(app.asgi, config.http_address, connections_max=CONNECTIONS_MAX, stop_s=STOP_S, tls=config.https)
    return 0


if __name__ == "__main__":
    sys.exit(main())
