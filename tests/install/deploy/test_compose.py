"""Follows the manual with the shipped Compose files and images, from an empty folder to a restored backup."""

import json
import re
import shlex

import pytest

from tests.hosts.inside.providers import SMS_PORT
from tests.hosts.manual import MANUAL, blocks_in
from tests.install.deploy.chart import manual_block
from tests.install.deploy.engine import engine, skip_without_engine
from tests.install.deploy.images import COMPOSE, built_images, skip_without
from tests.install.deploy.isolation import Isolated, isolated
from tests.install.environments import ROOT

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(3_600)]
NODES = ("node-0", "node-1", "node-2")
THIRD_PARTY = ("prometheus", "grafana")  # Their images would need a registry.
RUNNING = sorted(set(COMPOSE) - {"desk", *THIRD_PARTY})
OWNER = "1234:1234"
STORE_ADDRESS, SIMULATOR_ADDRESS = "192.0.2.1", "127.0.0.1:7147"
AMA, KOFI, AMAS_PIN = "0244000001", "0244000002", "5820"
# Replaces `sleep` in the backups' loops, so that the test decides when their first five minutes are over.
SLEEP = '#!/bin/sh\nuntil [ -e "/tmp/slept-$1" ]; do /bin/sleep 1; done\n'
SIMULATOR = f"""
connector = "127.0.0.1:7145"
secret_file = "/tmp/secret"
listen = {{http = "{SIMULATOR_ADDRESS}", metrics = "127.0.0.1:7148"}}
operator.country = "GH"
"""
# Each new database of the console draws its own secret.
CONSOLE_SECRET = """python -c "
import sqlite3
[row] = sqlite3.connect('/var/lib/kibubu/review/console.sqlite').execute('SELECT value FROM secret')
print(row)"
"""
RAILS = """
currency = "GHS"
effective = 2020-01-01T00:00:00Z
partners.africastalking = {}
airtime.233 = "africastalking"
"""


class Operator:
    """A shell in the repository's root, which keeps the variables that the manual exports."""

    def __init__(self, network: Isolated) -> None:
        self.network, self.plan = network, network.folder / "kibubu-plan"
        self._exports: list[str] = []

    def run(self, script: str) -> str:
        print(f"$ {script}", flush=True)
        output = self.network.shell("\n".join([f"cd {ROOT}", "export COMPOSE_PROGRESS=quiet", *self._exports, script]))
        self._exports += re.findall(r"^export .*", script, re.MULTILINE)
        print(output[-3_000:], flush=True)
        return output

    def at_desk(self, script: str) -> str:
        script = script.replace("~/kibubu", "/plan")
        return self.run(f"docker compose run --rm desk bash -eo pipefail -c {shlex.quote(script)}")

    def inside(self, service: str, script: str) -> str:
        return self.run(f"docker compose exec {service} sh -ec {shlex.quote(script)}")

    def on_phones(self, script: str) -> str:
        """Run a script that has the checklist's function `dial`, which calls the edge's published port."""
        dial = checklist("Make the first payment").partition("\n# The agent")[0]
        dial = dial.replace("host1.example.org", "127.0.0.1").replace(
            "kibubu/secrets/ussd", "kibubu-plan/gateway.secret"
        )
        return self.run(f"{dial}\n{script}")

    def balances(self) -> list[str]:
        output = self.at_desk(f"kibubu balance {AMA}; kibubu balance {KOFI}")
        return re.findall(r"GHS (\S+), available \1$", output, re.MULTILINE)

    def check_health(self, *services: str) -> None:
        """Run these services' health checks. Podman schedules them only under systemd."""
        for name in services:
            self.network.run("podman", "healthcheck", "run", f"kibubu-{name}-1")

    def await_health(self, *services: str) -> None:
        for name in services:
            self.network.wait_for(lambda name=name: self.check_health(name))

    def leader(self) -> str:
        [name] = [one for one in NODES if 'role="leader"} 1' in self.run(f"{metrics_of(one)} | grep ^kibubu_raft_role")]
        return name


def metrics_of(node: str) -> str:
    return f"docker compose exec {node} curl -fsS 127.0.0.1:7113/metrics"


def checklist(section: str) -> str:
    """Return the first code block in a section of the launch checklist."""
    return next(one.script for one in blocks_in((MANUAL / "install.md").read_text()) if one.section == section)


@pytest.fixture
def operator(tmp_path):
    skip_without(COMPOSE["node-0"]["image"])
    skip_without_engine()
    images = built_images()
    (sleep := tmp_path / "sleep").write_text(SLEEP)
    sleep.chmod(0o755)
    changes = {name: {"volumes": [f"{sleep}:/usr/local/sbin/sleep:ro"]} for name in (*NODES, "console-backup")}
    changes |= {name: {"profiles": ["unavailable"]} for name in THIRD_PARTY}
    changes["services"] = {  # The SMS provider.
        "image": COMPOSE["edge"]["image"],
        "init": True,
        "user": "0",
        "command": ["python", "/providers.py"],
        "volumes": [f"{ROOT}/tests/hosts/inside/providers.py:/providers.py:ro"],
    }
    with isolated(tmp_path) as network, engine(network, images, changes):
        network.run("ip", "address", "add", STORE_ADDRESS, "dev", "lo")
        network.start("rclone", "rclone", "serve", "restic", f"--addr={STORE_ADDRESS}:8000", tmp_path / "repositories")
        yield Operator(network)
        print(network.shell("podman ps -a; for one in $(podman ps -aq); do podman logs --names --tail=25 $one; done"))


def write_plan(operator: Operator) -> None:
    operator.run(manual_block("export KIBUBU_PLAN"))
    plan = (operator.plan / "plan.toml").read_text() + (ROOT / "deploy/plan-smpp.toml").read_text()
    for old, new in {
        "https://api.africastalking.com": f"http://{SIMULATOR_ADDRESS}/africastalking",
        "[settings.sms.gateway]": f'[settings.sms.gateway]\nurl = "http://services:{SMS_PORT}"',
        "ussd.example.org:2775": "127.0.0.1:9",
    }.items():
        assert old in plan
        plan = plan.replace(old, new)
    files = {"plan.toml": plan, "rails.toml": RAILS, "bridge.secret": "bridge" * 8, "centre.secret": "centre"}
    for name in ("backup", "console-backup"):
        files[f"{name}.env"] = f"RESTIC_REPOSITORY=rest:http://{STORE_ADDRESS}:8000/{name}/\nRESTIC_PASSWORD={name}\n"
    for name, text in files.items():
        (operator.plan / name).write_text(text)
    operator.run(f"chown -R {OWNER} $KIBUBU_PLAN\nexport KIBUBU_USER={OWNER}")
    operator.at_desk(re.search(r"kibubu init .*", checklist("Write the profile"))[0])
    operator.run(manual_block("docker compose build").partition("\n")[2])  # buildah has built the images.


def launch(operator: Operator) -> None:
    operator.run(manual_block("COMPOSE_PROFILES").replace("PROFILES=all", "PROFILES=all,smpp"))
    operator.await_health(*RUNNING)
    operator.at_desk("kibubu connector open-account africastalking; kibubu document put rails rails.toml --yes")
    operator.at_desk(checklist("Give staff access") + checklist("Issue float"))


def check_that_nothing_was_compiled(operator: Operator) -> None:
    """A process that compiles a kernel stores it in KIBUBU_CACHE, which otherwise has only empty lock files."""
    for name in (*NODES, "fraud"):
        assert operator.inside(name, "find $KIBUBU_CACHE/kernels-* -type f ! -empty") == ""


def pay(operator: Operator) -> None:
    script = checklist("Make the first payment").partition("\n}\n")[2].removesuffix("kibubu verify\n")
    receipt = re.findall(r"\b[A-Z0-9]{10}\b", operator.on_phones(script))[-1]
    assert operator.balances() == ["149.62", "50.00"]
    assert re.search(
        r"^kibubu_fraud_batch_rows_sum [1-9]", operator.inside("fraud", "curl -s 127.0.0.1:7143/metrics"), re.M
    )
    operator.network.wait_for(
        lambda: operator.inside("services", f"grep 233{KOFI[1:]}.*{receipt} /srv/{SMS_PORT}.jsonl")
    )


def buy_airtime(operator: Operator) -> None:
    """The simulator listens only on loopback, so it runs in the connector's container."""
    files = f"umask 077; echo key-from-your-provider > /tmp/secret; echo {shlex.quote(SIMULATOR)} > /tmp/config"
    operator.inside("connectors", files)
    operator.run("docker compose exec -d connectors python -m connectors.simulator --config /tmp/config")
    operator.network.wait_for(lambda: operator.inside("connectors", f"curl -fsS {SIMULATOR_ADDRESS}"))
    # The edge learns of the new route when it next refreshes its list.
    operator.network.wait_for(lambda: operator.on_phones(f"dial 233{KOFI[1:]} | grep 'Buy airtime'"))
    operator.on_phones(f"dial 233{AMA[1:]} 3 1 10 {AMAS_PIN}")

    def is_settled() -> None:
        assert operator.balances() == ["139.62", "50.00"]

    operator.network.wait_for(is_settled)
    [order] = json.loads(operator.inside("connectors", f"curl -fsS {SIMULATOR_ADDRESS}"))["orders"]
    assert (order["recipient"], order["amount"], order["status"]) == (f"233{AMA[1:]}", "GHS 10.0000", "delivered")


def back_up(operator: Operator) -> None:
    for name in (*NODES, "console-backup"):
        operator.inside(name, "touch /tmp/slept-300")
    for name, line in {**dict.fromkeys(NODES, "stored, restored and verified"), "console-backup": '"rows"'}.items():
        operator.network.wait_for(lambda: operator.run(f"docker compose logs {name} | grep '{line}'"))  # noqa: B023
    operator.at_desk("kibubu doctor")


def kill_the_leader_and_pay(operator: Operator) -> None:
    leader = operator.leader()
    operator.run(f"docker compose kill {leader}")
    operator.await_health(*set(NODES) - {leader})
    operator.on_phones(f"dial 233{AMA[1:]} 1 {KOFI} 20 {AMAS_PIN}")
    assert operator.balances() == ["119.47", "70.00"]
    operator.run(f"docker compose start {leader}")
    operator.await_health(leader)
    operator.at_desk("kibubu verify")


def restore(operator: Operator) -> None:
    secret = operator.inside("review", CONSOLE_SECRET)
    operator.run(manual_block("--entrypoint python"))
    operator.run("docker compose run --rm --entrypoint rm console-backup -r /var/lib/kibubu/review")
    operator.run(manual_block("before-XXXX"))
    operator.run("docker compose up -d")
    operator.await_health(*RUNNING)
    operator.inside("review", "kibubu console confirm-users --yes")
    assert operator.inside("review", CONSOLE_SECRET) == secret
    assert operator.balances() == ["139.62", "50.00"]
    operator.on_phones(f"dial 233{AMA[1:]} 1 {KOFI} 40 {AMAS_PIN}")
    assert operator.balances() == ["99.32", "90.00"]
    operator.at_desk("kibubu verify")


def test_the_manual_leads_to_payments_that_survive_the_leader_and_to_a_restored_backup(operator):
    write_plan(operator)
    launch(operator)
    pay(operator)
    buy_airtime(operator)
    back_up(operator)
    kill_the_leader_and_pay(operator)
    restore(operator)
    check_that_nothing_was_compiled(operator)
