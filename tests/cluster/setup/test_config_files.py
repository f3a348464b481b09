"""What `kibubu up` writes is what the processes read, also where the folder has an odd name."""

from __future__ import annotations

import stat
from ipaddress import ip_network
from pathlib import Path

import fraud.config
import node.service.config
import ussd_edge.config
from cluster.setup.config_files import prepare
from kibubu_shared.admin.layout import EDGE, FRAUD, NODE_IDS, Layout


def files(folder: Path) -> dict[str, tuple[int, bytes]]:
    return {str(path): (path.stat().st_mtime_ns, path.read_bytes()) for path in folder.rglob("*") if path.is_file()}


def test_the_processes_read_what_is_written(tmp_path: Path) -> None:
    layout = Layout(home=tmp_path / 'a "home" of Ngũgĩ \\', port_base=23_000)
    prepare(layout)
    for node_id in NODE_IDS:
        config = node.service.config.load_config(layout.config_file(node_id))
        assert config.node_id == node_id
        assert config.api_address == layout.api_address(node_id)
        assert {peer.node_id for peer in config.peers} == set(NODE_IDS) - {node_id}
        assert config.data_dir == layout.data_dir(node_id)
        assert config.pin_key_file.read_bytes() == layout.pin_key_file.read_bytes()
        assert all(path.exists() for path in (config.tls.ca, config.tls.cert, config.tls.key))
        assert config.fraud_address == layout.fraud_address
    edge = ussd_edge.config.load_config(layout.config_file(EDGE))
    assert edge.nodes == layout.api_addresses
    assert edge.tls.key.exists()
    sidecar = fraud.config.load_config(layout.config_file(FRAUD))
    assert (sidecar.model_dir / "model.cbm").exists()
    assert sidecar.key.exists()


def test_an_edge_that_others_can_reach_serves_its_own_machine_alone(tmp_path: Path) -> None:
    layout = Layout(home=tmp_path / "home", port_base=23_000, hosts={EDGE: "10.98.0.1"})
    prepare(layout)
    edge = ussd_edge.config.load_config(layout.config_file(EDGE))
    assert not edge.settings.browser_phone
    assert {one.access.networks for one in edge.settings.gateways.values()} == {(ip_network("10.98.0.1"),)}


def test_twice_changes_nothing_and_a_deleted_file_is_written_anew(tmp_path: Path) -> None:
    layout = Layout(home=tmp_path / "home", port_base=23_000)
    prepare(layout)
    before = files(layout.home)
    prepare(layout)
    assert files(layout.home) == before
    layout.config_file("n1").unlink()
    prepare(layout)
    assert {name: content for name, (_, content) in files(layout.home).items()} == {
        name: content for name, (_, content) in before.items()
    }


def test_edits_are_kept_and_reported_while_other_files_follow_the_settings(tmp_path: Path) -> None:
    prepare(layout := Layout(home=tmp_path, port_base=23_000))
    for name in ("n1", "n2"):
        layout.config_file(name).write_text("# mine")
    (tmp_path / "generated" / "n2").unlink()  # as release 0.3.0 left it
    said: list[str] = []
    prepare(Layout(home=tmp_path, port_base=24_000), said.append)
    texts = {path.name: path.read_text() for path in (tmp_path / "config").iterdir()}
    assert texts["n1.toml"] == texts["n2.toml.old"] == "# mine"
    assert all(":24011" in texts[name] for name in ("n1.toml.new", "n2.toml", "n3.toml"))
    assert ("n1.toml, which you edited" in said[0], "n2.toml.old" in said[1], len(said)) == (True, True, 2)


def test_others_may_not_look_into_the_folders(tmp_path: Path) -> None:
    layout = Layout(home=tmp_path / "home", port_base=23_000)
    prepare(layout)
    for folder in ("config", "data", "logs", "run", "certificates", "keys"):
        assert stat.S_IMODE((layout.home / folder).stat().st_mode) == 0o700, folder


def test_no_secret_stands_in_a_configuration(tmp_path: Path) -> None:
    layout = Layout(home=tmp_path / "home", port_base=23_000)
    prepare(layout)
    key = layout.pin_key_file.read_bytes()
    for path in (layout.home / "config").iterdir():
        content = path.read_bytes()
        assert key not in content
        assert key.hex().encode() not in content
        assert b"PRIVATE KEY" not in content
