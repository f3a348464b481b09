"""Writes a local cluster's configuration files and keys. It keeps the user's edits and never replaces a lost key."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path
from typing import Any

import tomli_w

from cluster.profile.files import STANDARD_MENU, link_profile, profile_of_home
from cluster.profile.reading import ProfileError
from cluster.setup.demo import is_kenya, local_phone
from kibubu_shared.admin.access import certificates
from kibubu_shared.admin.access.certificate_authority import CertificateError
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from kibubu_shared.admin.access.key_wrapping import HSM_FILE, read_hsm_settings
from kibubu_shared.admin.atomic_file import atomic_path
from kibubu_shared.admin.layout import (
    API,
    CLUSTER_ID,
    CURRENCY,
    EDGE,
    FRAUD,
    LOOPBACK,
    NODE_IDS,
    OPERATOR,
    PROJECT_ROOT,
    PROMETHEUS,
    REVIEW,
    SMS,
    Layout,
)
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.services import process_environment
from kibubu_shared.admin.progress import Say
from kibubu_shared.process.key_formats import MASTER_KEY_SETTING
from kibubu_shared.process.saved_text import text_of
from kibubu_shared.process.settings import host_and_port

_LEDGERS = ("raft", "ledger", "snapshots")  # The folders of node/storage/data_folder.py. An empty disk has lost+found.
FRAUD_DEADLINE_MS = 250  # Generous, because all processes of a local cluster share one machine.
SERVICE_CODE = "*384*100#"
CUSTOMER_CARE = "234"
# Local gateways have no secret, because the edge serves only its own machine. Load tests use few phones.
_GATEWAYS = ("africastalking", "safaricom", "hubtel", "arkesel", "nalo", "mtn", "infobip", "airtel", "korba", "smpp")
_GATEWAY_STEPS_PER_SECOND_MAX = 100_000  # High enough that benchmarks never reach it.
_HANDSET_STEPS_PER_MINUTE_MAX = 100_000
_CHECKPOINT_INTERVAL_S = 5.0
CERTIFIED = [
    *(("node", node_id) for node_id in NODE_IDS), ("fraud", FRAUD), ("edge", EDGE), ("operator", OPERATOR),
    ("prometheus", PROMETHEUS), ("outbox", SMS), ("review", REVIEW),
]  # fmt: skip
NEW_CLUSTER = "new-cluster"  # The marker file that node/storage/data_folder.py looks for.
WATCHING_FILE = "watching.toml"
PROMETHEUS_SOURCES = Path(__file__).resolve().parents[1] / "prometheus"


def write_config(layout: Layout, name: str, text: str, say: Say = lambda _: None) -> bool:
    """Write a service's configuration unless the user has edited it. Return whether the file changed.

    The folder `generated` holds the checksum of what was last written to each file. A file with other content has been
    edited. It stays, and the generated text goes beside it as NAME.new.
    """
    file, new = layout.config_file(name), text.encode()
    record, offered = layout.home / "generated" / name, file.with_name(f"{file.name}.new")
    old = file.read_bytes() if file.exists() else None
    if old is not None and old != new:
        if not record.exists():  # Releases up to 0.3.0 kept no checksums, and rewrote the files at every start.
            _write(copy := file.with_name(f"{file.name}.old"), old)
            say(f"{file} is from an earlier release and was rewritten; any edits of yours are in {copy.name}")
        elif _checksum(old) not in record.read_bytes():
            _write(offered, new)
            say(f"kept {file}, which you edited; merge {offered.name} into it, or delete it to have it rewritten")
            return False
        _write(record, _checksum(old) + _checksum(new))  # An interruption may leave either text.
    _write(file, new)
    _write(record, _checksum(new))
    offered.unlink(missing_ok=True)
    return old != new


@contextmanager
def restored_on_refusal(layout: Layout) -> Iterator[None]:
    """Restore an existing home's configuration and its link to the profile if the block raises ProfileError.

    Some mistakes show only in the ledger, and its nodes need their configuration before they can be asked.
    """

    def files() -> set[Path]:
        return {file for name in ("config", "generated") for file in layout.home.glob(f"{name}/*") if file.is_file()}

    before = {file: file.read_bytes() for file in files()}
    linked = layout.profile_link.readlink() if layout.profile_link.is_symlink() else None
    try:
        yield
    except ProfileError:
        if before:
            for file, content in before.items():
                _write(file, content)
            for file in files() - before.keys():
                file.unlink()
            link_profile(layout, linked)
        raise


def _checksum(content: bytes) -> bytes:
    return f"{sha256(content).hexdigest()}\n".encode()


def _write(path: Path, content: bytes) -> None:
    if not path.exists() or path.read_bytes() != content:
        path.parent.mkdir(exist_ok=True, mode=0o700)
        with atomic_path(path) as partial:
            partial.write_bytes(content)


def ensure_local_pin_key(layout: Layout) -> None:
    """Create the PIN key if it is missing.

    Raises CertificateError if a ledger exists, as all its PINs would then fail.
    """
    path = layout.pin_key_file
    if not path.exists() and any(_has_ledger(layout, node_id) for node_id in NODE_IDS):
        raise CertificateError(
            f"{path} is missing, and the PINs in the ledger are made with it: bring it back from where copies of keys "
            f"are kept. If none is left, make another: (umask 277; head -c 32 /dev/urandom > {path}); "
            "then each customer needs a new PIN"
        )
    certificates.ensure_pin_key(path)


def ensure_local_master_key(layout: Layout) -> None:
    """Create the master key for a new cluster, or for one that has never had a master key.

    Raises CertificateError if the key is missing and a ledger may be encrypted with it.
    """
    path = layout.master_key_file
    if not path.exists() and any(_has_ledger(layout, one) and _may_be_encrypted(layout, one) for one in NODE_IDS):
        raise CertificateError(
            f"{path} is missing, and the personal data in the ledger is encrypted with it. Restore the file from "
            "your copy of the keys. A new master key cannot decrypt that data, so none was created. If no "
            "copy is left, see docs/operate/encryption.md"
        )
    certificates.ensure_master_key(path)


def _may_be_encrypted(layout: Layout, node_id: str) -> bool:
    """Return whether the node has run with a master key, or has a ledger from elsewhere that names one."""
    config, ledger = layout.config_file(node_id), layout.data_dir(node_id) / "ledger"
    if config.exists() and f"\n{MASTER_KEY_SETTING} = " in config.read_text(encoding="utf-8"):
        return True
    # A running node has no master key, because its configuration names none.
    if not (ledger / "data.mdb").exists() or processes.find_process(layout.pid_file(node_id)):
        return False
    done = subprocess.run(
        [layout.python, "-m", "node.backup", "master-key", ledger],
        cwd=PROJECT_ROOT, env=process_environment(), capture_output=True, text=True, check=False,
    )  # fmt: skip
    return bool(done.stdout.strip())  # A node reports an unreadable ledger itself, and refuses a wrong key.


def _has_ledger(layout: Layout, node_id: str) -> bool:
    """Return whether the node has a ledger, including a restored one that it has not started with yet."""
    return any((layout.data_dir(node_id) / name).exists() for name in _LEDGERS)


def prepare(layout: Layout, say: Say = lambda _: None) -> None:
    """Create the folders, certificates, keys and configuration files. This is idempotent."""
    for folder in ("config", "data", "logs", "run"):
        (layout.home / folder).mkdir(parents=True, exist_ok=True, mode=0o700)
    ensure_certificates(layout.certificates, CERTIFIED)
    ensure_local_pin_key(layout)
    ensure_local_master_key(layout)
    certificates.ensure_session_key(layout.session_key_file)
    certificates.ensure_index_key(layout.analysts_file.parent)
    _mark_new_cluster(layout)
    texts = {node_id: node_config(layout, node_id) for node_id in NODE_IDS}
    texts |= {FRAUD: fraud_config(layout), EDGE: edge_config(layout), SMS: sms_config(layout)}
    for name, text in (texts | {REVIEW: review_config(layout)}).items():
        if configure(layout, name, text, say) and processes.find_process(layout.pid_file(name)):
            say(f"{name} still runs with its former configuration; `kibubu down` and `kibubu up` restart it")
    write_config(layout, PROMETHEUS, prometheus_config(layout), say)


def _mark_new_cluster(layout: Layout) -> None:
    """Mark the nodes as a new cluster, only once. A node that later loses its disk must not start a new cluster."""
    created = layout.home / "created"
    if created.exists():
        return
    folders = [layout.data_dir(node_id) for node_id in NODE_IDS]
    if not any((folder / "raft").exists() for folder in folders):
        for folder in folders:
            folder.mkdir(parents=True, exist_ok=True, mode=0o700)
            (folder / NEW_CLUSTER).touch()
    created.touch()


def configure(layout: Layout, name: str, text: str, say: Say) -> bool:
    """Write a service's file with the operator's settings added, and return whether it changed."""
    settings = operator_settings(layout, name)
    tables = {key: settings.pop(key) for key in list(settings) if isinstance(settings[key], dict)}
    text = tomli_w.dumps(settings) + text + (f"\n{tomli_w.dumps(tables)}" if tables else "")
    return write_config(layout, name, text + watching_tables(layout), say)


def operator_settings(layout: Layout, name: str) -> dict[str, Any]:
    """Return a service's settings from the home's profile, or else those of the Kenyan demo. Raises ProfileError."""
    if profile := profile_of_home(layout):
        return profile.settings("node" if name in NODE_IDS else name)
    phone = {"service_code": SERVICE_CODE, "customer_care": CUSTOMER_CARE}
    if (layout.home / STANDARD_MENU).exists():
        phone["menu_numbering"] = "standard"
    return {EDGE: phone | {"currency": CURRENCY}, SMS: phone}.get(name, {})


def _demo_phones() -> str:
    """Return the line that gives the simulated phone the demo's numbers. Its own defaults are Kenyan."""
    kenyan = ("254712000001", "254712000002", "254712000101", "254712000201", "254712000999")
    return "" if is_kenya() else tomli_w.dumps({"phones": [*map(local_phone, kenyan)]})


def watching_tables(layout: Layout) -> str:
    """Return the [log] and [traces] tables for all processes, from watching.toml, which `kibubu up` never
    overwrites.
    """
    file = layout.home / WATCHING_FILE
    return f"\n{text_of(file.read_bytes())}\n" if file.exists() else ""


def config_text(content: Mapping[str, Any]) -> str:
    """Return TOML in the order given, with each value on one line, which tomli_w cannot do.

    A dictionary becomes a table, whose name may have dots. An empty one is left out.
    """
    return "".join(
        _table(name, value) if isinstance(value, dict) else f"{_pair(name, value)}\n" for name, value in content.items()
    )


def _table(name: str, values: Mapping[str, Any]) -> str:
    return f"\n[{name}]\n" + "".join(f"{_pair(*one)}\n" for one in values.items()) if values else ""


def _pair(key: str, value: Any) -> str:
    """Format a key and its value. JSON's strings, numbers, booleans and lists are valid TOML."""
    if isinstance(value, dict):
        return f"{key} = {{{', '.join(_pair(*one) for one in value.items())}}}"
    return f"{key} = {json.dumps(value, ensure_ascii=False, default=str)}"


def tls_settings(folder: Path, role: str, name: str) -> dict[str, Path]:
    paths = tls_paths(folder, role, name)
    return {"ca": paths.ca, "cert": paths.cert, "key": paths.key}


def tls_table(layout: Layout, role: str, name: str) -> str:
    return _table("tls", tls_settings(layout.certificates, role, name)).lstrip()


def process_tables(layout: Layout, role: str, name: str, **listeners: str) -> dict[str, Any]:
    """Return the tables [listen] and [tls], which every process with a certificate has."""
    listen = listeners | {"metrics": layout.metrics_address(name)}
    return {"listen": listen, "tls": tls_settings(layout.certificates, role, name)}


def _hsm_settings(layout: Layout) -> dict[str, Any]:
    """Return the nodes' [hsm] table, from the home's hsm.toml if there is one."""
    if not (layout.home / HSM_FILE).exists():
        return {}
    hsm = read_hsm_settings(layout.home)
    environment = {f"environment.{name}": text for name, text in hsm.environment.items()}
    return {"module": hsm.module, "token": hsm.token, "pin_file": hsm.pin_file, **environment}


def node_config(layout: Layout, node_id: str) -> str:
    content = {
        "node_id": node_id,
        "cluster_id": CLUSTER_ID,
        "data_dir": layout.data_dir(node_id),
        "master_key_file": layout.master_key_file,
        **process_tables(layout, "node", node_id, api=layout.api_address(node_id), peer=layout.peer_address(node_id)),
        "pin": {"key_file": layout.pin_key_file},
        "hsm": _hsm_settings(layout),
        "fraud": {"address": layout.fraud_address, "deadline_ms": FRAUD_DEADLINE_MS, "score_transfers": True},
        "ledger": {"checkpoint_interval_s": _CHECKPOINT_INTERVAL_S},
        "airtime": {"provider": "connectors"} if layout.has_simulator else {},
    }
    peers = (
        {"node_id": peer, "peer_address": layout.peer_address(peer), "api_address": layout.api_address(peer)}
        for peer in NODE_IDS
        if peer != node_id
    )
    return config_text(content) + "".join(_table("[peers]", peer) for peer in peers)  # [[peers]]


def write_fraud_config(layout: Layout) -> None:
    configure(layout, FRAUD, fraud_config(layout), lambda line: print(line, file=sys.stderr))


def fraud_config(layout: Layout) -> str:
    model_dir = layout.own_fraud_model if layout.own_fraud_model.exists() else layout.fraud_model_dir
    return config_text({"model_dir": model_dir, **process_tables(layout, "fraud", FRAUD, grpc=layout.fraud_address)})


def edge_config(layout: Layout) -> str:
    host = host_and_port(layout.edge_address)[0]
    content = {
        "nodes": layout.api_addresses,
        "handset_steps_per_minute_max": _HANDSET_STEPS_PER_MINUTE_MAX,
        "sessions": {"key_file": layout.session_key_file},
        **process_tables(layout, "edge", EDGE, http=layout.edge_address),
        "development": {"browser_phone": host == LOOPBACK, "sms_file": layout.sms_file},
    }
    openness: dict[str, object] = {"open": True} if host == LOOPBACK else {"allow": [host]}
    gateway = openness | {"steps_per_second_max": _GATEWAY_STEPS_PER_SECOND_MAX}
    return config_text(content) + _demo_phones() + config_text({f"gateways.{name}": gateway for name in _GATEWAYS})


def sms_config(layout: Layout) -> str:
    content = {
        "nodes": layout.api_addresses,
        "book_file": layout.data_dir(SMS) / "outbox.sqlite",
        "start": "beginning",
        "senders": 1_000,  # Messages in flight share their disk syncs, and a file has no rate limit.
        "gateway": {"kind": "file", "file": layout.sms_file},
    }
    return config_text(content | process_tables(layout, "outbox", SMS))


def review_config(layout: Layout) -> str:
    watched = [layout.metrics_address(name) for name in (*NODE_IDS, EDGE, API)]
    content = {
        "nodes": layout.api_addresses,
        "analysts_file": layout.analysts_file,
        "people_file": layout.people_file,
        "authority_dir": layout.certificates,
        "data_dir": layout.data_dir(REVIEW),
        "watch": {"metrics": watched, "outboxes": [layout.metrics_address(SMS)]},
        "restart": {"home": layout.home, "port_base": layout.port_base},
    }
    return config_text(content | process_tables(layout, "review", REVIEW, http=layout.review_address))


def prometheus_config(layout: Layout) -> str:
    text = (PROMETHEUS_SOURCES / "prometheus.yml.template").read_text(encoding="utf-8")
    nodes = "".join(
        f"      - targets: [{json.dumps(layout.metrics_address(node_id))}]\n"
        f"        labels: {{node: {json.dumps(node_id)}}}\n"
        for node_id in NODE_IDS
    )
    values = {name: layout.metrics_address(name) for name in (FRAUD, EDGE, SMS, REVIEW, API)}
    values |= {PROMETHEUS: layout.prometheus_address, "rules": str(PROMETHEUS_SOURCES / "*.rules.yml")}
    for name, value in values.items():
        text = text.replace(f"@{name.upper()}@", json.dumps(value))
    return text.replace("@NODES@\n", nodes)
