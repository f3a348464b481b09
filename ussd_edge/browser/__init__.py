"""This package is a phone simulator for development: static files that call the edge as a gateway would.

It is served only if the configuration enables it.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import parse_qs

from kibubu_client.operator import current_operator
from ussd_edge.menu.journeys import Journey
from ussd_edge.menu.layouts import ITEMS, Layout
from ussd_edge.sms.gateways.file_sink import newest_for

PATH = "/phone"
_FOLDER = Path(__file__).resolve().parent
_FILES = {
    PATH: ("phone.html", b"text/html; charset=utf-8"),
    f"{PATH}/": ("phone.html", b"text/html; charset=utf-8"),
    f"{PATH}/phone.css": ("phone.css", b"text/css; charset=utf-8"),
    f"{PATH}/phone.js": ("phone.js", b"text/javascript; charset=utf-8"),
    f"{PATH}/gateways.js": ("gateways.js", b"text/javascript; charset=utf-8"),
}
HEADERS = (
    (b"content-security-policy", b"default-src 'self'; img-src data:"),
    (b"cache-control", b"no-cache"),
    (b"x-content-type-options", b"nosniff"),
)


class BrowserPhone:
    """Serves the simulator's files.

    `answer` returns a file and its content type, or None for an unknown path. `sms_file` is the file that the SMS
    outbox writes.
    """

    def __init__(
        self, service_code: str, gateways: Iterable[str], layout: Layout, phones: Iterable[str], sms_file: Path | None
    ) -> None:
        self._sms_file = sms_file
        keys = {name: "*".join(layout.keys_to(one)) for name, one in ITEMS.items() if isinstance(one, Journey)}
        own = {"brand": current_operator().brand, "phones": list(phones), "keys": keys}
        settings = json.dumps({"serviceCode": service_code, "gateways": list(gateways), **own}).encode()
        self._answers = {path: ((_FOLDER / name).read_bytes(), kind) for path, (name, kind) in _FILES.items()}
        self._answers[f"{PATH}/settings.json"] = (settings, b"application/json")

    def answer(self, path: str, query: bytes) -> tuple[bytes, bytes] | None:
        if path == f"{PATH}/sms.json" and self._sms_file is not None:
            msisdn = parse_qs(query.decode("ascii", "replace")).get("msisdn", [""])[0]
            return json.dumps(newest_for(self._sms_file, msisdn)).encode(), b"application/json"
        return self._answers.get(path)
