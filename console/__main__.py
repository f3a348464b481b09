"""Run the web console: `python -m console --config FILE`."""

from __future__ import annotations

import sys

from sqlalchemy.exc import SQLAlchemyError

from console.app import application
from console.config import load_config
from console.limits import CONNECTIONS_MAX, REQUEST_S
from console.state import AppState
from kibubu_client.tls_source import source_of
from kibubu_shared.process import http
from kibubu_shared.process.start import begin, refuse


def main() -> int:
    config, registry = begin("review", "python -m console", __doc__, load_config, lambda config: source_of(config.tls))
    try:
        parts = AppState(config, registry)
    except (OSError, SQLAlchemyError) as error:
        refuse("review", error)
    sys.setswitchinterval(0.001)  # while the index catches up, a page waits this long for the GIL many times
    http.serve(application(parts), config.http_address, connections_max=CONNECTIONS_MAX, request_s=REQUEST_S)
    return 0


if __name__ == "__main__":
    sys.exit(main())
