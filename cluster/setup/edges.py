"""Writes the certificates and configuration of a local cluster's API edge, connector and simulated partners."""

from __future__ import annotations

import json
from pathlib import Path

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from cluster.setup import sandbox
from cluster.setup.config_files import config_text, configure, process_tables, tls_settings
from cluster.setup.demo import DEMO_PIN, local_phone
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths, write_secret
from kibubu_shared.admin.layout import API, CONNECTORS, OPERATOR, PROMETHEUS, SIMULATOR, Layout
from kibubu_shared.admin.progress import Say

_OWN, _OF_SANDBOX = ("api", API), (OPERATOR, "sandbox")
CONNECTOR_ROLE = "connector"
_SECRET = "simulator"  # The simulator guards nothing, and listens only on loopback.
# The simulated bank has a CA of its own, so that no node accepts these two certificates.
_BANK_SERVER, _BANK_CLIENT = ("node", "inbound"), (CONNECTOR_ROLE, "bank")
_SIGNERS, _RSA_BITS = ("kibubu", "switch"), 2_048


def has_sandbox(layout: Layout) -> bool:
    file = layout.config_file(API)
    return file.exists() and "\n[sandbox]\n" in file.read_text(encoding="utf-8")


def api_edge_identities(layout: Layout) -> list[tuple[str, str]]:
    """Return the role and name of each API edge certificate that exists."""
    return [one for one in (_OWN, _OF_SANDBOX) if tls_paths(layout.certificates, *one).cert.exists()]


def prepare_api_edge(layout: Layout, say: Say = lambda _: None, *, with_sandbox: bool) -> bool:
    """Write the API edge's certificates and configuration.

    Return whether the latter changed. Raises CertificateError.
    """
    ensure_certificates(layout.certificates, [_OWN, _OF_SANDBOX] if with_sandbox else [_OWN])
    content = {
        "nodes": layout.api_addresses,
        **process_tables(layout, *_OWN, http=layout.api_edge_address),
        "callbacks": {"only_hosts": layout.callback_hosts},
    }
    if with_sandbox:
        content |= {
            "development": {"sandbox": True, "loopback_callbacks": True},
            "sandbox": {"pin": DEMO_PIN},
            "sandbox.tls": tls_settings(layout.certificates, *_OF_SANDBOX),
            "sandbox.phones": {local_phone(msisdn): behaviour for msisdn, behaviour in sandbox.PHONES.items()},
        }
    return configure(layout, API, config_text(content), say)


def simulator_identities(layout: Layout) -> list[tuple[str, str]]:
    return [(CONNECTOR_ROLE, CONNECTORS)] if layout.has_simulator else []


def switch_on_simulator(layout: Layout) -> None:
    """Make this cluster pay outside partners through the simulator, from now on."""
    layout.home.mkdir(parents=True, exist_ok=True, mode=0o700)
    layout.simulator_secret_file.parent.mkdir(exist_ok=True, mode=0o700)
    layout.simulator_secret_file.touch(mode=0o600)


def prepare_simulator(layout: Layout, say: Say = lambda _: None) -> None:
    """Write the keys and the configuration of the connector and the simulator."""
    ensure_certificates(layout.certificates, simulator_identities(layout))
    ensure_certificates(_keys(layout), [_BANK_SERVER, _BANK_CLIENT])
    for signer in _SIGNERS:
        _ensure_signing_key(_keys(layout) / f"{signer}.key", _keys(layout) / f"{signer}.pub")
    layout.simulator_secret_file.write_text(_SECRET, encoding="utf-8")
    configure(layout, CONNECTORS, config_text(_connector_config(layout)), say)
    configure(layout, SIMULATOR, config_text(_simulator_config(layout)), say)
    targets = [{"targets": [layout.metrics_address(CONNECTORS)]}]
    layout.config_file(PROMETHEUS).with_name("connectors.json").write_text(json.dumps(targets), encoding="utf-8")


def _keys(layout: Layout) -> Path:
    return layout.simulator_secret_file.with_suffix("")


def _ensure_signing_key(private: Path, public: Path) -> None:
    if not (private.exists() and public.exists()):
        key, pem = rsa.generate_private_key(65_537, _RSA_BITS), serialization.Encoding.PEM
        write_secret(public, key.public_key().public_bytes(pem, serialization.PublicFormat.SubjectPublicKeyInfo))
        write_secret(private, key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))


def _connector_config(layout: Layout) -> dict[str, object]:
    url, secret_file = f"http://{layout.simulator_address}", layout.simulator_secret_file
    server = tls_paths(_keys(layout), *_BANK_SERVER)

    def partner(kind: str, path: str, **settings: object) -> dict[str, object]:
        return {"kind": kind, "url": f"{url}/{path}", **settings}

    vtpass_keys = dict.fromkeys(("api_key_file", "secret_key_file", "public_key_file"), secret_file)
    return {
        "nodes": layout.api_addresses,
        **process_tables(layout, CONNECTOR_ROLE, CONNECTORS, callbacks=layout.connector_address),
        "partners.africastalking": partner(  # The manual advises this concurrency for 500 payments a second.
            "africastalking", "africastalking", username="demo", api_key_file=secret_file, concurrency=400
        ),
        "partners.reloadly": partner(
            "reloadly", "reloadly", auth_url=f"{url}/reloadly-auth", client_id="demo", client_secret_file=secret_file
        ),
        "partners.vtpass": partner("vtpass", "vtpass", **vtpass_keys, phone="0700000000", currency=layout.currency),
        "partners.bank": partner(
            "iso20022", "bank/iso20022", own_id="KIBUBU", partner_id="SIMBANK", trust_accounts=["0100200300"]
        ),
        "partners.bank.inbound": {
            "listen": layout.bank_inbound_address,
            "cert": server.cert,
            "key": server.key,
            "client_ca": server.ca,
            "client_names": ["/".join(_BANK_CLIENT)],
        },
        "partners.switch": {
            **partner("fspiop", "wallets", fsp_id="kibubu", partner_fsp_id="switch"),
            "signing_key_file": _keys(layout) / "kibubu.key",
            "public_key_files": dict.fromkeys(("switch", "otherwallet", "ugandawallet"), _keys(layout) / "switch.pub"),
            "inbound.listen": layout.switch_inbound_address,
        },
    }


def _simulator_config(layout: Layout) -> dict[str, object]:
    return {
        "connector": layout.connector_address,
        "secret_file": layout.simulator_secret_file,
        "listen": {"http": layout.simulator_address, "metrics": layout.metrics_address(SIMULATOR)},
        "bank": {"connector": layout.bank_inbound_address},
        "bank.tls": tls_settings(_keys(layout), *_BANK_CLIENT),
        "wallets": {
            "connector": layout.switch_inbound_address,
            "signing_key_file": _keys(layout) / "switch.key",
            "connector_key_file": _keys(layout) / "kibubu.pub",
        },
    }
