"""Writes the configuration of every process of a local cluster: TOML for Kibubu's, and YAML for Prometheus."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import tomli_w

from cluster.profile.local import STANDARD_MENU, profile_of_home
from cluster.setup.generated_files import write_config
from cluster.setup.keys import ensure_local_master_key, ensure_local_pin_key
from cluster.setup.localising import is_kenya, local_phone
from kibubu_shared.admin.access.certificates import ensure_certificates, ensure_index_key, ensure_session_key, tls_paths
from kibubu_shared.admin.access.key_wrapping import HSM_FILE, read_hsm_settings
from kibubu_shared.admin.layout import (
    API,
    CLUSTER_ID,
    CURRENCY,
    EDGE,
    FRAUD,
    LOOPBACK,
    NODE_IDS,
    OPERATOR,
    PROMETHEUS,
    REVIEW,
    SMS,
    Layout,
)
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.progress import Say
from kibubu_shared.process.saved_text import text_of
from kibubu_shared.process.settings import host_and_port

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


def prepare(layout: Layout, say: Say = lambda _: None) -> None:
    """Create the folders, certificates, keys and configuration files. This is idempotent."""
    for folder in ("config", "data", "logs", "run"):
        (layout.home / folder).mkdir(parents=True, exist_ok=True, mode=0o700)
    ensure_certificates(layout.certificates, CERTIFIED)
    ensure_local_pin_key(layout)
    ensure_local_master_key(layout)
    ensure_session_key(layout.session_key_file)
    ensure_index_key(layout.analysts_file.parent)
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


def _quoted(value: str | Path) -> str:
    """Return the value as a TOML basic string. JSON's escapes are a subset of TOML's."""
    return json.dumps(str(value), ensure_ascii=False)


def tls_table(layout: Layout, role: str, name: str, table: str = "tls") -> str:
    paths = tls_paths(layout.certificates, role, name)
    return f"[{table}]\nca = {_quoted(paths.ca)}\ncert = {_quoted(paths.cert)}\nkey = {_quoted(paths.key)}\n"


def _hsm_table(layout: Layout) -> str:
    """Return the nodes' [hsm] table, from the home's hsm.toml if there is one."""
    if not (layout.home / HSM_FILE).exists():
        return ""
    hsm = read_hsm_settings(layout.home)
    values: dict[str, str | Path] = {"module": hsm.module, "token": hsm.token, "pin_file": hsm.pin_file}
    values |= {f"environment.{name}": text for name, text in hsm.environment.items()}
    return "\n[hsm]\n" + "".join(f"{key} = {_quoted(value)}\n" for key, value in values.items())


def node_config(layout: Layout, node_id: str) -> str:
    peers = "".join(
        f"\n[[peers]]\nnode_id = {_quoted(peer)}\npeer_address = {_quoted(layout.peer_address(peer))}\n"
        f"api_address = {_quoted(layout.api_address(peer))}\n"
        for peer in NODE_IDS
        if peer != node_id
    )
    airtime = '\n[airtime]\nprovider = "connectors"\n' if layout.has_simulator else ""
    return f"""node_id = {_quoted(node_id)}
cluster_id = {_quoted(CLUSTER_ID)}
data_dir = {_quoted(layout.data_dir(node_id))}
master_key_file = {_quoted(layout.master_key_file)}

[listen]
api = {_quoted(layout.api_address(node_id))}
peer = {_quoted(layout.peer_address(node_id))}
metrics = {_quoted(layout.metrics_address(node_id))}

{tls_table(layout, "node", node_id)}
[pin]
key_file = {_quoted(layout.pin_key_file)}
{_hsm_table(layout)}
[fraud]
address = {_quoted(layout.fraud_address)}
deadline_ms = {FRAUD_DEADLINE_MS}
score_transfers = true

[ledger]
checkpoint_interval_s = {_CHECKPOINT_INTERVAL_S}
{airtime}{peers}"""


def write_fraud_config(layout: Layout) -> None:
    configure(layout, FRAUD, fraud_config(layout), lambda line: print(line, file=sys.stderr))


def fraud_config(layout: Layout) -> str:
    model_dir = layout.own_fraud_model if layout.own_fraud_model.exists() else layout.fraud_model_dir
    return f"""model_dir = {_quoted(model_dir)}

[listen]
grpc = {_quoted(layout.fraud_address)}
metrics = {_quoted(layout.metrics_address(FRAUD))}

{tls_table(layout, "fraud", FRAUD)}"""


def edge_config(layout: Layout) -> str:
    nodes = ", ".join(_quoted(address) for address in layout.api_addresses)
    host = host_and_port(layout.edge_address)[0]
    openness = "open = true" if host == LOOPBACK else f"allow = [{_quoted(host)}]"
    rest = f"{openness}\nsteps_per_second_max = {_GATEWAY_STEPS_PER_SECOND_MAX}\n"
    gateways = "\n".join(f"[gateways.{name}]\n{rest}" for name in _GATEWAYS)
    return f"""nodes = [{nodes}]
handset_steps_per_minute_max = {_HANDSET_STEPS_PER_MINUTE_MAX}

[sessions]
key_file = {_quoted(layout.session_key_file)}

[listen]
http = {_quoted(layout.edge_address)}
metrics = {_quoted(layout.metrics_address(EDGE))}

{tls_table(layout, "edge", EDGE)}
[development]
browser_phone = {"true" if host == LOOPBACK else "false"}
sms_file = {_quoted(layout.sms_file)}
{_demo_phones()}
{gateways}"""


def sms_config(layout: Layout) -> str:
    nodes = ", ".join(_quoted(address) for address in layout.api_addresses)
    return f"""nodes = [{nodes}]
book_file = {_quoted(layout.data_dir(SMS) / "outbox.sqlite")}
start = "beginning"

[gateway]
kind = "file"
file = {_quoted(layout.sms_file)}

[listen]
metrics = {_quoted(layout.metrics_address(SMS))}

{tls_table(layout, "outbox", SMS)}"""


def review_config(layout: Layout) -> str:
    nodes = ", ".join(_quoted(address) for address in layout.api_addresses)
    watched = ", ".join(_quoted(layout.metrics_address(name)) for name in (*NODE_IDS, EDGE, API))
    return f"""nodes = [{nodes}]
analysts_file = {_quoted(layout.analysts_file)}
people_file = {_quoted(layout.people_file)}
authority_dir = {_quoted(layout.certificates)}
data_dir = {_quoted(layout.data_dir(REVIEW))}

[watch]
metrics = [{watched}]
outboxes = [{_quoted(layout.metrics_address(SMS))}]

[restart]
home = {_quoted(layout.home)}
port_base = {layout.port_base}

[listen]
http = {_quoted(layout.review_address)}
metrics = {_quoted(layout.metrics_address(REVIEW))}

{tls_table(layout, "review", REVIEW)}"""


def prometheus_config(layout: Layout) -> str:
    template = (PROMETHEUS_SOURCES / "prometheus.yml.template").read_text(encoding="utf-8")
    nodes = "".join(
        f"      - targets: [{json.dumps(layout.metrics_address(node_id))}]\n"
        f"        labels: {{node: {json.dumps(node_id)}}}\n"
        for node_id in NODE_IDS
    )
    return (
        template.replace("@RULES@", json.dumps(str(PROMETHEUS_SOURCES / "*.rules.yml")))
        .replace("@NODES@\n", nodes)
        .replace("@FRAUD@", json.dumps(layout.metrics_address(FRAUD)))
        .replace("@EDGE@", json.dumps(layout.metrics_address(EDGE)))
        .replace("@SMS@", json.dumps(layout.metrics_address(SMS)))
        .replace("@REVIEW@", json.dumps(layout.metrics_address(REVIEW)))
        .replace("@API@", json.dumps(layout.metrics_address(API)))
        .replace("@PROMETHEUS@", json.dumps(layout.prometheus_address))
    )
