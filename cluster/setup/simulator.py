"""Writes the demo's files for the connector, and for the simulator that plays all its partners."""

from __future__ import annotations

import json
from pathlib import Path

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from cluster.setup.config_files import configure, tls_table
from kibubu_shared.admin.access.certificates import TlsPaths, ensure_certificates, tls_paths, write_secret
from kibubu_shared.admin.layout import CONNECTORS, PROMETHEUS, SIMULATOR, Layout
from kibubu_shared.admin.progress import Say

CONNECTOR_ROLE = "connector"
_SECRET = "simulator"  # The simulator guards nothing, and listens only on loopback.
# The simulated bank has a CA of its own, so that no node accepts these two certificates.
_BANK_SERVER, _BANK_CLIENT = ("node", "inbound"), (CONNECTOR_ROLE, "bank")
_SIGNERS, _RSA_BITS = ("kibubu", "switch"), 2_048


def certified(layout: Layout) -> list[tuple[str, str]]:
    return [(CONNECTOR_ROLE, CONNECTORS)] if layout.has_simulator else []


def switch_on(layout: Layout) -> None:
    """Make this cluster pay outside partners through the simulator, from now on."""
    layout.home.mkdir(parents=True, exist_ok=True, mode=0o700)
    layout.simulator_secret_file.parent.mkdir(exist_ok=True, mode=0o700)
    layout.simulator_secret_file.touch(mode=0o600)


def prepare(layout: Layout, say: Say = lambda _: None) -> None:
    """Write the keys and the configuration of the connector and the simulator."""
    ensure_certificates(layout.certificates, certified(layout))
    ensure_certificates(_keys(layout), [_BANK_SERVER, _BANK_CLIENT])
    for signer in _SIGNERS:
        _ensure_signing_key(_keys(layout) / f"{signer}.key", _keys(layout) / f"{signer}.pub")
    layout.simulator_secret_file.write_text(_SECRET, encoding="utf-8")
    for name, text in ((CONNECTORS, _connector_config(layout)), (SIMULATOR, _simulator_config(layout))):
        configure(layout, name, text, say)
    targets = [{"targets": [layout.metrics_address(CONNECTORS)]}]
    layout.config_file(PROMETHEUS).with_name("connectors.json").write_text(json.dumps(targets), encoding="utf-8")


def _keys(layout: Layout) -> Path:
    return layout.simulator_secret_file.with_suffix("")


def _ensure_signing_key(private: Path, public: Path) -> None:
    if not (private.exists() and public.exists()):
        key, pem = rsa.generate_private_key(65_537, _RSA_BITS), serialization.Encoding.PEM
        write_secret(public, key.public_key().public_bytes(pem, serialization.PublicFormat.SubjectPublicKeyInfo))
        write_secret(private, key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))


def _connector_config(layout: Layout) -> str:
    url, secret_file = f"http://{layout.simulator_address}", _quoted(layout.simulator_secret_file)
    server, switch_key = tls_paths(_keys(layout), *_BANK_SERVER), _quoted(_keys(layout) / "switch.pub")
    return f"""nodes = {json.dumps(layout.api_addresses)}

[listen]
callbacks = "{layout.connector_address}"
metrics = "{layout.metrics_address(CONNECTORS)}"

{tls_table(layout, CONNECTOR_ROLE, CONNECTORS)}
[partners.africastalking]
kind = "africastalking"
url = "{url}/africastalking"
username = "demo"
api_key_file = {secret_file}

[partners.reloadly]
kind = "reloadly"
url = "{url}/reloadly"
auth_url = "{url}/reloadly-auth"
client_id = "demo"
client_secret_file = {secret_file}

[partners.vtpass]
kind = "vtpass"
url = "{url}/vtpass"
api_key_file = {secret_file}
secret_key_file = {secret_file}
public_key_file = {secret_file}
phone = "0700000000"
currency = "{layout.currency}"

[partners.bank]
kind = "iso20022"
url = "{url}/bank/iso20022"
own_id = "KIBUBU"
partner_id = "SIMBANK"
trust_accounts = ["0100200300"]

[partners.bank.inbound]
listen = "{layout.bank_inbound_address}"
{_pair(server)}
client_ca = {_quoted(server.ca)}
client_names = ["{"/".join(_BANK_CLIENT)}"]

[partners.switch]
kind = "fspiop"
url = "{url}/wallets"
fsp_id = "kibubu"
partner_fsp_id = "switch"
signing_key_file = {_quoted(_keys(layout) / "kibubu.key")}
public_key_files = {{switch = {switch_key}, otherwallet = {switch_key}, ugandawallet = {switch_key}}}
inbound.listen = "{layout.switch_inbound_address}"
"""


def _simulator_config(layout: Layout) -> str:
    client = tls_paths(_keys(layout), *_BANK_CLIENT)
    return f"""connector = "{layout.connector_address}"
secret_file = {_quoted(layout.simulator_secret_file)}

[listen]
http = "{layout.simulator_address}"
metrics = "{layout.metrics_address(SIMULATOR)}"

[bank]
connector = "{layout.bank_inbound_address}"

[bank.tls]
ca = {_quoted(client.ca)}
{_pair(client)}

[wallets]
connector = "{layout.switch_inbound_address}"
signing_key_file = {_quoted(_keys(layout) / "switch.key")}
connector_key_file = {_quoted(_keys(layout) / "kibubu.pub")}
"""


def _pair(paths: TlsPaths) -> str:
    return f"cert = {_quoted(paths.cert)}\nkey = {_quoted(paths.key)}"


def _quoted(path: Path) -> str:
    return json.dumps(str(path), ensure_ascii=False)
