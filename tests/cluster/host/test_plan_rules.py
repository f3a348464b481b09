"""Plans with shared servers and connectors, and the combinations of services that `kibubu host make` refuses."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

import connectors.config
import console.config
import ussd_edge.config
from cluster.host.services import SERVICES, UNITS, under
from tests.cluster.host.plans import PLAN, install, made, run, state_of, written
from tests.connectors.fspiop.keys import key_files

ARKESEL = PLAN.replace("hubtel", "arkesel")
SMPP = PLAN.replace("hubtel", "smpp")
TWO_CONSOLES = PLAN.replace('["edge"]', '["edge", "review"]')
REDIS = 'edge.sessions = {redis_url = "redis://127.0.7.8/0", redis_password_file = "at.secret"}\n'
DATABASE = 'review.database = {url = "postgresql://console@127.0.7.8/console", password_file = "at.secret"}\n'
SWITCH = """[settings.connectors.partners.switch]
kind = "fspiop"
url = "http://127.0.0.1:4040"
fsp_id = "kibubu"
partner_fsp_id = "hub.one"
signing_key_file = "own.key"
public_key_files = {"hub.one" = "hub.pem"}
inbound.listen = "127.0.0.1:443"
"""
TWO_CONNECTORS = PLAN.replace('["edge"]', '["edge", "connectors"]') + SWITCH
REFUSED = {
    "redis_url: missing for a, front. The gateway arkesel": ARKESEL,
    "redis_url: missing for front. The gateway arkesel": f"{ARKESEL}[hosts.a.settings]\n{REDIS}",
    "The gateway smpp": SMPP.replace("http://127.0.7.1", "http://balancer"),
    "workers on a have no common session store": PLAN + "edge.workers = 2",
    "refuse_dialled_pin: the edge on a": PLAN + "edge.refuse_dialled_pin = true",
    "database.url: missing for a, front": TWO_CONSOLES,
    "database.url: missing for a.": f"{TWO_CONSOLES}[hosts.front.settings]\n{DATABASE}",
    "other_connectors: missing for a, front": TWO_CONNECTORS,
    "settings.connectors.partners: missing": PLAN.replace("connectors.partners", "# "),
    "127.0.7.1:7111 is both": PLAN + SWITCH.replace(":443", ":7111"),
    "inbound.listen: must be host:port": PLAN + SWITCH.replace(":443", ""),
    "verify_signatures: is for development": PLAN + SWITCH + "verify_signatures = false",
}
ACCEPTED = {
    "one gateway for each edge": PLAN + '[hosts.a.settings.edge]\ngateways.arkesel.secret_file = "at.secret"',
    "a bridge that calls one edge": SMPP,
    "connectors that list each other": TWO_CONNECTORS + 'other_connectors = ["https://a:443", "https://front:443"]',
}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    key_files(tmp_path, "own")[1].rename(tmp_path / "hub.pem")
    return tmp_path


@pytest.mark.parametrize("message", REFUSED)
def test_a_plan_that_cannot_work_is_refused_and_nothing_is_written(folder: Path, message: str) -> None:
    plan = written(folder, REFUSED[message])
    before = state_of(folder)
    assert message in run("host", "make", plan, "--new", fails=True)
    assert state_of(folder) == before


@pytest.mark.parametrize("name", ACCEPTED)
def test_a_plan_that_works_without_shared_servers_is_accepted(folder: Path, name: str) -> None:
    assert "warning" not in run("host", "make", written(folder, ACCEPTED[name]), "--new")


@pytest.mark.parametrize(("key", "shared"), [("redis_url", REDIS), ("database.url", DATABASE)])
def test_hosts_that_name_different_servers_get_a_warning(folder: Path, key: str, shared: str) -> None:
    text = TWO_CONSOLES + REDIS + DATABASE
    assert "warning" not in run("host", "make", written(folder, text), "--new")
    another = f"{text}[hosts.front.settings]\n{shared.replace('127.0.7.8', 'other.test')}"
    own = text.replace('address = "127.0.7.4"', 'address = "front.test"')
    for unshared in (another, own):
        assert f"{key}: a, front name different servers" in run("host", "make", written(folder, unshared))


def test_services_read_their_passwords_and_keys_from_the_bundle(folder: Path) -> None:
    plan = made(folder, TWO_CONSOLES.replace("hubtel", "arkesel") + REDIS + DATABASE + SWITCH)
    install(plan, "a", root := folder / "a")
    edge, review, connector = (under(root, SERVICES[name].config_file) for name in ("edge", "review", "connectors"))
    password = (folder / "at.secret").read_text()
    assert ussd_edge.config.load_config(edge).redis_url == f"redis://:{password}@127.0.7.8/0"
    assert console.config.load_config(review).place.password == password
    assert password not in edge.read_text() + review.read_text() + connector.read_text()
    config = connectors.config.load_config(connector)
    assert (sorted(config.partners), config.callbacks_address) == (["at", "switch"], ("127.0.0.1", 7145))
    assert "CAP_NET_BIND_SERVICE" in under(root, UNITS / "kibubu-connectors.service").read_text()


def test_an_older_cluster_keeps_its_services_with_a_warning_but_cannot_add_to_them(tmp_path: Path) -> None:
    text = TWO_CONSOLES.replace("hubtel", "arkesel")
    record = made(tmp_path, text + REDIS + DATABASE).with_name("record.json")
    assert "redis_url: missing" in run("host", "make", written(tmp_path, text), fails=True)
    record.write_text(json.dumps({k: v for k, v in json.loads(record.read_text()).items() if "safe" not in k}))
    assert run("host", "make", tmp_path / "plan.toml").count("warning: ") == 2
    third = written(tmp_path, text.replace('["node"]', '["node", "review"]', 1))
    assert "database.url: missing for a, b, front" in run("host", "make", third, fails=True)
