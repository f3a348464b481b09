"""Runs under release 0.1.0, which has no `kibubu host`. `files` writes what its operators wrote by hand, a folder for
each host, with that release's own certificates; `accounts` opens the first accounts."""

import json
import shutil
import sys
from pathlib import Path

from cluster.calls import Caller
from cluster.layout import PROJECT_ROOT
from customers import open_accounts

from cluster import certificates, demo

FOLDER, SECRETS = Path.home() / "by-hand", Path.home() / "kibubu" / "secrets"
HOSTS = ("host1", "host2", "host3")
NODES = [f"{host}.example.org:7111" for host in HOSTS]
SERVICES = {  # module, role, secrets
    "node": ("node", "node", [FOLDER / "pin.key"]),
    "fraud": ("fraud.serve", "fraud", []),
    "edge": ("ussd_edge", "edge", [FOLDER / "session.key", SECRETS / "ussd"]),
    "sms": ("ussd_edge.sms", "outbox", [SECRETS / "sms"]),
}
UNIT = """[Service]
User=kibubu-{service}
StateDirectory=kibubu/{service}
Environment=OPENBLAS_NUM_THREADS=1
ExecStart=/opt/kibubu/current/bin/python -m {module} --config /etc/kibubu/{service}/config.toml
"""
TLS = 'tls = {ca = "ca.crt", cert = "tls.crt", key = "tls.key"}\n'
PEER = '[[peers]]\nnode_id = "{0}"\npeer_address = "{0}.example.org:7112"\napi_address = "{0}.example.org:7111"\n'


def configurations(host):
    at = f"{host}.example.org"
    yield "node", f"""node_id = "{host}"
cluster_id = "kibubu-ke"
data_dir = "/var/lib/kibubu/node"
listen = {{api = "{at}:7111", peer = "{at}:7112", metrics = "{at}:7113"}}
pin.key_file = "pin.key"
fraud.address = "{at}:7141"
{"".join(PEER.format(peer) for peer in HOSTS if peer != host)}"""  # fmt: skip
    yield "fraud", f"""model_dir = "{PROJECT_ROOT.resolve()}/fraud/model"
listen = {{grpc = "{at}:7141", metrics = "{at}:7143"}}
"""  # fmt: skip
    yield "edge", f"""nodes = {json.dumps(NODES)}
currency = "KES"
service_code = "*384*100#"
sessions.key_file = "session.key"
listen = {{http = "{at}:7151", metrics = "{at}:7153"}}
gateways.africastalking.secret_file = "ussd"
"""  # fmt: skip
    if host == "host1":  # That release has no standby.
        yield "sms", f"""nodes = {json.dumps(NODES)}
book_file = "/var/lib/kibubu/sms/outbox.sqlite"
start = "beginning"
listen.metrics = "{at}:7163"
gateway = {{kind = "africastalking", url = "http://services.example.org:8025/", username = "k", api_key_file = "sms"}}
"""  # fmt: skip


def certificate(role, name):
    certificates.ensure_certificates(FOLDER, [(role, name)])
    return certificates.tls_paths(FOLDER, role, name)


def files():
    certificates.ensure_pin_key(FOLDER / "pin.key")
    certificates.ensure_session_key(FOLDER / "session.key")
    for host in HOSTS:
        for service, text in configurations(host):
            module, role, secrets = SERVICES[service]
            tls, etc = certificate(role, host), FOLDER / host / service
            etc.mkdir(parents=True)
            (etc / "config.toml").write_text(TLS + text)
            (etc / f"kibubu-{service}.service").write_text(UNIT.format(service=service, module=module))
            for source in (tls.ca, *secrets):
                shutil.copy(source, etc)
            shutil.copy(tls.cert, etc / "tls.crt")
            shutil.copy(tls.key, etc / "tls.key")


def accounts():
    with Caller(NODES, certificate("operator", "operator"), deadline_s=300) as caller:
        demo.seed(caller)
        open_accounts(demo, caller)


if __name__ == "__main__":
    globals()[sys.argv[1]]()
