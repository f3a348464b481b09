"""`python -m fraud.review_page --config FILE`: the analysts' page, served by uvicorn (uvloop, httptools)."""

from __future__ import annotations

import sys

from fraud.review_page.app import ReviewApp
from fraud.review_page.config import load_config
from kibubu_client.tls_source import source_of
from kibubu_process import http
from kibubu_process.start import begin

CONNECTIONS_MAX = 200


def main() -> int:
    config, registry = begin(
        "review", "python -m fraud.review_page", __doc__, load_config, lambda config: source_of(config.tls)
    )
    http.serve(ReviewApp(config, registry), config.http_address, connections_max=CONNECTIONS_MAX)
    return 0


if __name__ == "__main__":
    sys.exit(main())
