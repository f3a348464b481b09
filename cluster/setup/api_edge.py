"""Creates the certificates and configuration of a local cluster's API edge, with or without the sandbox."""

from __future__ import annotations

import json

from cluster.setup import sandbox
from cluster.setup.config_files import configure, tls_table
from cluster.setup.demo import DEMO_PIN
from cluster.setup.localising import local_phone
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from kibubu_shared.admin.layout import API, OPERATOR, Layout
from kibubu_shared.admin.progress import Say

_OWN, _OF_SANDBOX = ("api", API), (OPERATOR, "sandbox")


def has_sandbox(layout: Layout) -> bool:
    return "\n[sandbox]\n" in _written(layout)


def certified(layout: Layout) -> list[tuple[str, str]]:
    """Return the role and name of each API edge certificate that exists."""
    return [one for one in (_OWN, _OF_SANDBOX) if tls_paths(layout.certificates, *one).cert.exists()]


def prepare(layout: Layout, say: Say = lambda _: None, *, with_sandbox: bool) -> bool:
    """Write the API edge's certificates and configuration.

    Return whether the latter changed. Raises CertificateError.
    """
    ensure_certificates(layout.certificates, [_OWN, _OF_SANDBOX] if with_sandbox else [_OWN])
    return configure(layout, API, _config(layout) + (_sandbox_tables(layout) if with_sandbox else ""), say)


def _written(layout: Layout) -> str:
    file = layout.config_file(API)
    return file.read_text(encoding="utf-8") if file.exists() else ""


def _config(layout: Layout) -> str:
    return f"""nodes = {json.dumps(layout.api_addresses)}

[listen]
http = "{layout.api_edge_address}"
metrics = "{layout.metrics_address(API)}"

{tls_table(layout, *_OWN)}
[callbacks]
only_hosts = {json.dumps(layout.callback_hosts)}
"""


def _sandbox_tables(layout: Layout) -> str:
    phones = "".join(f'{local_phone(msisdn)} = "{behaviour}"\n' for msisdn, behaviour in sandbox.PHONES.items())
    return f"""
[development]
sandbox = true
loopback_callbacks = true

[sandbox]
pin = "{DEMO_PIN}"

{tls_table(layout, *_OF_SANDBOX, table="sandbox.tls")}
[sandbox.phones]
{phones}"""
