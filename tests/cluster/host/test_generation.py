"""What `kibubu host make` makes of a plan, and what it refuses."""

from __future__ import annotations

import importlib
import itertools
import re
import subprocess
import tomllib
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.host.plan import read_plan
from cluster.host.plan_state import read_record, write_record
from cluster.host.service_files import configuration
from cluster.host.services import NODE, SERVICES, under
from cluster.packages import ensure_packages
from cluster.setup.config_files import PROMETHEUS_SOURCES
from node.service.config import load_config
from tests.cluster.host.plans import PLAN, install, made, run, state_of, written


def more_nodes(*names: str) -> str:
    return "".join(f'[hosts.{name}]\naddress = "{name}.example.org"\nservices = ["node"]\n' for name in names)


def test_twice_changes_nothing(tmp_path: Path) -> None:
    plan = made(tmp_path)
    before = state_of(tmp_path)
    assert run("host", "make", plan) == run("host", "make", plan, "--new") == "nothing has changed\n"
    assert state_of(tmp_path) == before
    assert not [path for path in before if path.suffix in (".key", ".tar") and path.stat().st_mode & 0o077]


def test_only_a_new_cluster_asks_agents_for_a_voucher_s_number(tmp_path: Path) -> None:
    plan = made(tmp_path)
    for is_new in (True, False):
        run("host", "make", plan)
        planned = read_plan(plan)
        files = configuration(planned, planned.hosts_of("node")[0], NODE)
        assert (b"\nvouchers.needs_number = true" in files[NODE.config_file.name]) == is_new
        write_record(tmp_path, replace(read_record(tmp_path), has_safe_defaults=False))


@pytest.mark.parametrize(
    ("is_new", "settings", "provider"),
    [(True, "", "connectors"), (False, "", None), (True, '[settings.node.airtime]\nprovider = "instant"', "instant")],
)
def test_only_a_new_cluster_sells_airtime_through_connectors(
    tmp_path: Path, settings: str, provider: str | None, *, is_new: bool
) -> None:
    plan = made(tmp_path)
    plan.write_text(f"{plan.read_text(encoding='utf-8')}\n{settings}\n", encoding="utf-8")
    if not is_new:
        write_record(tmp_path, replace(read_record(tmp_path), uses_connectors=False))
    run("host", "make", plan)
    planned = read_plan(plan)
    node_file = configuration(planned, planned.hosts_of("node")[0], NODE)[NODE.config_file.name]
    assert tomllib.loads(node_file.decode()).get("airtime", {}).get("provider") == provider


def test_a_plan_that_was_copied_without_its_folder_gets_no_keys(tmp_path: Path) -> None:
    assert "pass --new" in run("host", "make", written(tmp_path), fails=True)
    assert len(state_of(tmp_path)) == 3


@pytest.mark.parametrize("lost", ["keys/pin.key", "keys/master.key", "certificates/ca.crt"])
def test_a_lost_key_is_never_made_again(tmp_path: Path, lost: str) -> None:
    plan = made(tmp_path)
    (tmp_path / lost).unlink()
    assert f"{lost} is missing" in run("host", "make", plan, "--new", fails=True)
    assert not (tmp_path / lost).exists()


def test_a_host_gets_only_the_secrets_that_it_needs(tmp_path: Path) -> None:
    made(tmp_path)
    run("--cluster", tmp_path / "cluster.toml", "fraud", "analyst", "zawadi")
    run("--cluster", tmp_path / "cluster.toml", "console", "invite", "zuri", "--role", "care")
    run("host", "make", tmp_path / "plan.toml")
    secrets = {path.name: path.read_bytes() for path in (*tmp_path.rglob("*.key"), tmp_path / "gateway.secret")}

    def held_by(host: str) -> set[str]:
        bundle = (tmp_path / "bundles" / f"{host}.tar").read_bytes()
        return {name for name, content in secrets.items() if content in bundle}

    assert held_by("b") == {"node-b.key", "pin.key", "master.key"}
    assert held_by("front") == {"edge-front.key", "session.key", "gateway.secret"}
    assert held_by("a") & {"ca.key", "operator-amina.key", "zawadi.key", "zuri.key"} == {"zawadi.key", "zuri.key"}
    assert [path.name for path in (tmp_path / "staff/baraka").glob("*.key")] == ["operator-baraka.key"]


def test_every_service_reads_its_file_in_which_every_value_is_explained(tmp_path: Path) -> None:
    install(made(tmp_path / "plan"), "a", tmp_path)
    for service in SERVICES.values():
        file = under(tmp_path, service.config_file)
        config = importlib.import_module(service.config_module).load_config(file)
        assert "http" not in service.ports or config.http_address[0] == "127.0.0.1"
        for above, line in itertools.pairwise(file.read_text().splitlines()):
            assert not line[:1].isalpha() or above.startswith("# "), line


def test_five_nodes_with_settings_of_the_operator(tmp_path: Path) -> None:
    own = """node.storage.reserve_mib = 1
node.fraud.rules.lists = [{msisdn = "256772000001", verdict = "hold", until = 2026-12-31}]
[hosts.b.settings.node]
storage.reserve_mib = 2
listen.api = "0.0.0.0:9000"
"""
    plan = made(tmp_path / "plan", PLAN + own + more_nodes("d", "e"))
    for host in "be":
        install(plan, host, tmp_path / host)
    b, e = (load_config(under(tmp_path / host, NODE.config_file)) for host in "be")
    assert (b.reserve_mib, e.reserve_mib, len(e.peers), e.fraud_address) == (2, 1, 4, "127.0.7.1:7141")
    assert (e.api_address_of("b"), b.api_address_of("e")) == ("127.0.7.2:9000", "e.example.org:7111")
    assert not b.api_address_of("b")


MISTAKES = {
    "3 or 5 must run a node, not 4": PLAN + more_nodes("d"),
    "3 or 5 must run a node, not 6": PLAN + more_nodes("d", "e", "f"),
    "127.0.7.2:7111 is both": PLAN.replace("127.0.7.3", "127.0.7.2"),
    "hosts.c.address: must be a DNS name": PLAN.replace("127.0.7.3", "c:7111"),
    "hosts: must be tables": PLAN.replace("hosts.c", 'hosts."../c"'),
    "staff[1]: must be 1 to 20": PLAN.replace("baraka", "b" * 21),
    "currency: must be the ISO": PLAN.replace("UGX", "XXX"),
    "mtn.open: is for development": PLAN + "edge.gateways.mtn.open = true",
    "browser_phone: is for development": PLAN + "edge.development.browser_phone = true",
    "sandbox: is for development": PLAN + "api.development.sandbox = true",
    "key_file: is derived from the plan": PLAN + 'node.pin.key_file = "other"',
    "master_key_file: is derived from the plan": PLAN + 'node.master_key_file = "other"',
    "there is storage.reserve_mib": PLAN + "node.storage.reserve_mb = 1",
    "listen.api: must be host:port": PLAN + "node.listen.api = 7000",
    "settings.nodes: unknown": PLAN + "nodes.x = 1",
    "settings.edge.gateways: missing": PLAN.replace("edge.gateways", "# "),
    "absent: No such file": PLAN.replace("gateway.secret", "absent"),
}


@pytest.mark.parametrize("message", MISTAKES)
def test_a_mistake_names_key_and_rule_and_writes_nothing(tmp_path: Path, message: str) -> None:
    assert message in run("host", "make", written(tmp_path, MISTAKES[message]), "--new", fails=True)
    assert len(state_of(tmp_path)) == 3


def test_after_the_beginning_staff_may_change_and_nodes_may_not(tmp_path: Path) -> None:
    made(tmp_path)
    write_record(tmp_path, replace(read_record(tmp_path), has_begun=True))
    assert "neither can change" in run("host", "make", written(tmp_path, PLAN + more_nodes("d", "e")), fails=True)
    assert "revoke operator/baraka" in run("host", "make", written(tmp_path, PLAN.replace("baraka", "b" * 20)))


def test_prometheus_takes_its_file_with_the_jobs_that_the_rules_know(tmp_path: Path) -> None:
    ensure_packages()
    file = made(tmp_path).parent / "prometheus/prometheus.yml"
    assert b"rules found" in subprocess.check_output(["promtool", "check", "config", file])
    jobs, local = (
        set(re.findall(r"job_name: (\w+)", one.read_text()))
        for one in (file, PROMETHEUS_SOURCES / "prometheus.yml.template")
    )
    assert jobs ^ local == {"prometheus"}
    assert set(re.findall(r"job_name: (\w+)\n +scrape_interval: 5s", file.read_text())) == jobs
