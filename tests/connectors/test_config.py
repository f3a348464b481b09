"""The demo's files are valid, and a mistake in a file is refused with the name of its key."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.setup import config_files
from cluster.setup import edges as simulator_files
from cluster.setup.products import ROUTES_FILE
from connectors.config import load_config
from connectors.simulator import __main__ as simulator
from kibubu_shared.admin.layout import CONNECTORS, SIMULATOR, Layout
from kibubu_shared.process.config import ConfigError
from node.products.rails.terms import PLANS
from tests.cluster.command import kibubu


@pytest.fixture
def layout(tmp_path: Path) -> Layout:
    made = Layout(home=tmp_path / 'a "home" of Ngũgĩ', port_base=23_000)
    simulator_files.switch_on_simulator(made)
    config_files.prepare(made)
    simulator_files.prepare_simulator(made)
    return made


def test_the_demo_calls_only_its_simulator(layout: Layout) -> None:
    partners = load_config(layout.config_file(CONNECTORS)).partners
    assert all(one.table.url.startswith("http://127.0.0.1:23047/") for one in partners.values())
    assert partners.keys() == PLANS.parse(ROUTES_FILE.read_bytes()).partners.keys()
    assert simulator.load_config(layout.config_file(SIMULATOR)).file.listen.http == "127.0.0.1:23047"
    every = [address for name in layout.services for address in layout.addresses(name)]
    assert len(set(every)) == len(every) == len(layout.ports)


def test_other_clusters_keep_the_instant_provider(tmp_path: Path) -> None:
    layout = Layout(home=tmp_path, port_base=23_000)
    config_files.prepare(layout)
    assert "airtime" not in config_files.node_config(layout, "n1").replace(str(tmp_path), "")
    assert CONNECTORS not in layout.services


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("http://127.0.0.1:23047/africastalking", "http://provider.invalid", "africastalking.url: must be an https"),
        ("http://127.0.0.1:23047/reloadly-auth", "https://a:hidden@provider.invalid", "reloadly.auth_url: must be"),
        ('kind = "reloadly"', 'kind = "other"', "partners.reloadly.kind: must be one of"),
        ('username = "demo"', 'username = "demo"\ntimeout_s = 46', "africastalking.timeout_s: must be 1 to 45"),
        ('username = "demo"', 'username = "demo"\napi_key = "hidden"', "africastalking.api_key: unknown"),
        ('client_names = ["connector/bank"]', "", "bank.inbound: needs listen, cert, key, client_ca and client_names"),
        ("node-inbound.key", "connector-bank.key", "bank.inbound: the files must be PEM"),
        ("[partners.reloadly]", "[partners.Reloadly]", "partners: a name must match"),
    ],
)
def test_a_mistake_names_its_key_and_no_secret(layout: Layout, old: str, new: str, message: str) -> None:
    file = layout.config_file(CONNECTORS)
    file.write_text(file.read_text(encoding="utf-8").replace(old, new), encoding="utf-8")
    with pytest.raises(ConfigError, match=message) as caught:
        load_config(file)
    assert "hidden" not in str(caught.value)


def test_a_secret_of_two_lines_is_refused(layout: Layout) -> None:
    layout.simulator_secret_file.write_text("one\ntwo", encoding="utf-8")
    with pytest.raises(ConfigError, match=r"api_key_file: .* must hold one line"):
        load_config(layout.config_file(CONNECTORS))


def test_the_simulator_listens_only_on_loopback(layout: Layout) -> None:
    file = layout.config_file(SIMULATOR)
    file.write_text(file.read_text(encoding="utf-8").replace("127.0.0.1:23047", "0.0.0.0:23047"), encoding="utf-8")
    with pytest.raises(ConfigError, match=r"listen\.http: must be a loopback address"):
        simulator.load_config(file)


def test_the_command_issues_a_certificate(layout: Layout) -> None:
    shown = kibubu(layout, "connector", "certificate", "second")
    assert [Path(line[6:]).exists() for line in shown.splitlines()] == [True] * 3
    assert "must be 1 to 20" in kibubu(layout, "connector", "certificate", "../x", fails=True)
