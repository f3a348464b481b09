"""Tests `kibubu hsm` with a real SoftHSM token, for a local cluster and for a plan."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.host import checking, generation
from cluster.host.checking import OK, PROBLEM
from cluster.host.plan import read_plan
from cluster.operations import lifecycle
from cluster.setup.config_files import prepare
from kibubu_shared.admin.access.certificates import write_secret
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.layout import Layout, free_port_base
from kibubu_shared.admin.nodes.services import process_environment
from kibubu_shared.process.key_formats import key_file_content
from node.service.config import load_config
from node.service.settings.key_checks import KeyFile
from node.service.settings.key_files import KeyFileError, hsm_of, read_keys, read_master_keys
from tests.cluster.command import kibubu
from tests.cluster.host.plans import run, state_of
from tests.cluster.host.test_ca_rotation import HOSTS, PLAN, Site
from tests.cluster.host.test_checking import release
from tests.cluster.host.test_master_key import forget_master_key
from tests.cluster.phone import pay
from tests.softhsm import create_token

WRAP = ("--key", "first", "--create-key", "--yes")


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Layout:
    layout = Layout(tmp_path, free_port_base())
    prepare(layout)
    create_token(tmp_path, monkeypatch)
    return layout


def keys_of_node(config_file: Path) -> tuple[bytes | None, ...]:
    config = load_config(config_file)
    return (
        *read_keys(config.pin_key_file, hsm_of(config.hsm)),
        *read_master_keys(config.master_key_file, hsm_of(config.hsm)),
    )


def files_with(keys: tuple, folder: Path) -> list[Path]:
    forms = [form for key in keys for form in (key, key.hex().encode())]
    return [path for path, (_, content) in state_of(folder).items() if any(form in content for form in forms)]


def test_wrapping_rewrapping_and_unwrapping_keep_every_key(home: Layout) -> None:
    write_secret(home.pin_key_file, key_file_content([b"1" * 32, b"2" * 45]))
    plain = [path.read_bytes() for path in (home.pin_key_file, home.master_key_file)]
    keys = keys_of_node(home.config_file("n1"))
    kibubu(home, "hsm", "wrap", *WRAP)
    with pytest.raises(KeyFileError, match=r"is wrapped by an HSM, but .* without the table \[hsm\]"):
        keys_of_node(home.config_file("n1"))
    prepare(home)
    assert keys_of_node(home.config_file("n1")) == keys
    kibubu(home, "hsm", "wrap", "--key", "second", "--create-key", "--yes")
    assert b"label second" in home.master_key_file.read_bytes()
    assert (keys_of_node(home.config_file("n1")), files_with(keys, home.home)) == (keys, [])
    kibubu(home, "hsm", "unwrap", "--yes")
    assert [path.read_bytes() for path in (home.pin_key_file, home.master_key_file)] == plain


def test_failed_wrapping_changes_no_key_file(home: Layout) -> None:
    before = state_of(home.home / "keys")
    assert "one AES key with the label 'first'" in kibubu(home, "hsm", "wrap", "--key", "first", "--yes", fails=True)
    assert "must be printable" in kibubu(home, "hsm", "wrap", "--key", "a\nb", fails=True)
    write_secret(home.home / "hsm.pin", b"wrong-pin")
    assert "refused the PIN" in kibubu(home, "hsm", "wrap", *WRAP, fails=True)
    (home.home / "hsm.toml").write_text('pin = "1234"')
    assert "pin: unknown" in kibubu(home, "hsm", "wrap", *WRAP, fails=True)
    assert "pin: unknown" in kibubu(home, "up", fails=True)
    (home.home / "hsm.toml").unlink()
    assert "hsm.toml is missing" in kibubu(home, "hsm", "wrap", *WRAP, fails=True)
    assert state_of(home.home / "keys") == before


def test_running_node_needs_the_hsm_only_for_a_new_key(home: Layout) -> None:
    kibubu(home, "hsm", "wrap", *WRAP)
    prepare(home)
    config = load_config(home.config_file("n1"))
    loaded = KeyFile(config.pin_key_file, hsm=hsm_of(config.hsm))
    (home.home / "tokens").rename(home.home / "away")
    loaded.reload()
    assert not loaded.problem


def test_nodes_that_start_together_can_all_unwrap(home: Layout) -> None:
    kibubu(home, "hsm", "wrap", *WRAP)
    prepare(home)
    program = (
        "import pathlib, sys; from node.service.config import load_config; "
        "from node.service.settings.key_files import hsm_of, read_master_keys; "
        "config = load_config(pathlib.Path(sys.argv[1])); print(flush=True); input(); "
        "[read_master_keys(config.master_key_file, hsm_of(config.hsm)) for _ in range(100)]"
    )
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    nodes = [subprocess.Popen([sys.executable, "-c", program, home.config_file(one)], **pipes) for one in home.node_ids]
    for node in nodes:
        node.stdout.readline()
    for node in nodes:
        node.stdin.write(b"\n")
        node.stdin.flush()
    assert [node.communicate()[0] for node in nodes] == [b""] * len(nodes)


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    made = Site(tmp_path)
    monkeypatch.setattr("cluster.host.keys.metrics_at", made.metrics_at)
    settings = create_token(tmp_path, monkeypatch)
    assert "settings.node.hsm.module: missing" in run("hsm", "wrap", made.plan_file, *WRAP, fails=True)
    settings["environment.SOFTHSM2_CONF"] = settings.pop("environment")["SOFTHSM2_CONF"]
    table = "".join(f"settings.node.hsm.{key} = {json.dumps(value)}\n" for key, value in settings.items())
    made.plan_file.write_text(PLAN + table)
    made.plan = read_plan(made.plan_file)
    yield made
    made.ledger.store.close()


def restart_wrapped(site: Site) -> None:
    run("hsm", "wrap", site.plan_file, *WRAP)
    site.install(*HOSTS)  # The running nodes accept the wrapped form of the keys that they hold.
    site.nodes.clear()
    site.install(*HOSTS)


def test_pin_key_is_rotated_without_a_plain_key_on_any_disk(site: Site) -> None:
    first, master = keys_of_node(site.folder / "n1/etc/kibubu/node/config.toml")
    restart_wrapped(site)
    site.run("pin-key", "--yes")
    site.install(*HOSTS)
    held = site.nodes["n2"][1].keys
    assert (len(held), held[0], files_with((*held, master), site.folder)) == (2, first, [])
    site.plan_file.write_text(PLAN)
    assert "settings.node.hsm.module: missing" in run("host", "make", site.plan_file, fails=True)


def test_master_key_is_rotated_without_a_plain_key_on_any_disk(home: Layout) -> None:
    before = keys_of_node(home.config_file("n1"))
    kibubu(home, "hsm", "wrap", *WRAP)
    prepare(home)
    kibubu(home, "host", "rotate-master-key", "--yes")
    held = keys_of_node(home.config_file("n1"))
    assert (held[:-1], files_with(held, home.home)) == (before, [])
    kibubu(home, "hsm", "unwrap", "--yes")
    assert keys_of_node(home.config_file("n1")) == held


def test_master_key_of_an_upgraded_cluster_is_wrapped_like_its_pin_key(site: Site) -> None:
    forget_master_key(site.plan)
    for host in HOSTS:
        (site.folder / host / "etc/kibubu/node/master.key").unlink()
    restart_wrapped(site)
    site.run("master-key")
    site.install("n1")
    assert files_with(keys_of_node(site.folder / "n1/etc/kibubu/node/config.toml"), site.folder) == []


def test_host_check_unwraps_the_keys(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    def finding() -> checking.Finding:
        return next(one for one in checking.check(site.folder / "n1") if one.topic == "hsm")

    for name in ("check_clock", "check_names", "check_port"):
        monkeypatch.setattr(checking, name, lambda *_: [])
    monkeypatch.setattr(checking.releases, "examine", lambda *_: ({}, 1))
    release(site.folder / "n1", "current", f'exec "{sys.executable}" "$@"')
    restart_wrapped(site)
    assert finding().level == OK
    site.plan_file.write_text(site.plan_file.read_text().replace('"bank"', '"other"'))
    generation.make(read_plan(site.plan_file))
    run("host", "install", site.plan.bundle_file("n1"), "--root", site.folder / "n1")
    found = finding()
    assert (found.level, "hsm.token" in found.text) == (PROBLEM, True)


@pytest.mark.cluster
def test_cluster_pays_with_only_wrapped_keys_on_disk(home: Layout) -> None:
    keys = keys_of_node(home.config_file("n1"))
    kibubu(home, "hsm", "wrap", *WRAP)
    try:
        lifecycle.up(home, lambda _: None, with_prometheus=False, with_sms=False)
        with operator_caller(home, deadline_s=20) as caller:
            assert pay(caller, "254712000001", "254712000002", 10_000).receipt
        assert "still running" in kibubu(home, "hsm", "unwrap", "--yes", fails=True)
    finally:
        lifecycle.down(home, lambda _: None)
    assert files_with(keys, home.home) == []
    write_secret(home.home / "hsm.pin", b"wrong-pin")
    done = subprocess.run(home.command("n1"), env=process_environment(), capture_output=True, text=True, timeout=120)
    assert (done.returncode, "refused the PIN" in done.stderr) == (70, True)
