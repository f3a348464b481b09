"""Tests how a plan's master key is created and reaches the nodes, and that no command loses it."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.host import checking, generation
from cluster.host.checking import OK, PROBLEM, WARNING
from cluster.host.keys import rotate_master_key
from cluster.host.plan import Plan
from cluster.host.plan_state import read_record, write_record
from cluster.host.services import HostError
from kibubu_shared.admin.access.certificates import write_secret
from kibubu_shared.process.key_formats import master_keys_in
from tests.cluster.host.plans import PLAN, install, made, run, state_of
from tests.cluster.host.test_ca_rotation import HOSTS, Site


def forget_master_key(plan: Plan) -> None:
    """Turn the folder into a copy from before the cluster had a master key."""
    plan.master_key_file.unlink()
    write_record(plan.folder, replace(read_record(plan.folder), master_key=""))
    generation.make(plan)


@pytest.fixture
def upgraded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    """A cluster that an earlier release created."""
    site = Site(tmp_path)
    monkeypatch.setattr("cluster.host.keys.metrics_at", site.metrics_at)
    forget_master_key(site.plan)
    for host in HOSTS:
        shutil.rmtree(tmp_path / host)
    site.install(*HOSTS)
    yield site
    site.ledger.store.close()


def test_existing_plan_gets_a_master_key_only_on_request(upgraded: Site) -> None:
    plan = upgraded.plan
    generation.make(plan, is_new=True)
    assert not plan.master_key_file.exists()
    assert b"master_key_file =" not in plan.bundle_file("n1").read_bytes()
    upgraded.run("master-key")
    key = plan.master_key_file.read_bytes()
    upgraded.install("n1", "n2")
    upgraded.run("master-key")
    assert plan.master_key_file.read_bytes() == (plan.folder / "n1/etc/kibubu/node/master.key").read_bytes() == key
    assert "lacks the master key" in run("host", "keys", upgraded.plan_file, "--check", "--wait", 0, fails=True)


def test_old_copy_of_the_folder_cannot_replace_or_remove_the_master_key(upgraded: Site) -> None:
    plan = upgraded.plan
    upgraded.run("master-key")
    upgraded.install(*HOSTS)
    before = state_of(plan.folder / "n1")
    forget_master_key(plan)
    upgraded.run("master-key", refused="which this folder lacks")
    assert "lacks the master key" in install(upgraded.plan_file, "n1", plan.folder / "n1", "--overwrite", fails=True)
    write_secret(plan.master_key_file, b"x" * 32)
    generation.make(plan)
    assert "lacks the master key" in install(upgraded.plan_file, "n1", plan.folder / "n1", "--overwrite", fails=True)
    assert state_of(plan.folder / "n1") == before


def test_no_master_key_is_created_while_a_node_is_down(upgraded: Site) -> None:
    del upgraded.nodes["n3"]
    upgraded.run("master-key", refused="node on n3 does not answer")
    assert not upgraded.plan.master_key_file.exists()


@pytest.mark.parametrize(("content", "message"), [(b"x" * 32, "holds the key"), (b"x" * 31, "has 31 bytes")])
def test_changed_master_key_reaches_no_bundle(upgraded: Site, content: bytes, message: str) -> None:
    upgraded.run("master-key")
    write_secret(upgraded.plan.master_key_file, content)
    with pytest.raises(HostError, match=message):
        generation.make(upgraded.plan)
    assert content not in upgraded.plan.bundle_file("n1").read_bytes()


def test_master_key_is_replaced_only_once_it_is_declared_lost(upgraded: Site) -> None:
    plan = upgraded.plan
    upgraded.run("master-key")
    lost = read_record(plan.folder).master_key
    write_secret(plan.master_key_file, b"x" * 32)
    plan.lost_master_key_file.write_text("00000000\n")
    with pytest.raises(HostError, match="holds the key"):
        generation.make(plan)
    plan.lost_master_key_file.write_text(f"{lost}\n")
    generation.make(plan)
    upgraded.install("n1")
    assert (plan.folder / "n1/etc/kibubu/node/master.key").read_bytes() == b"x" * 32
    assert (plan.folder / "n1/etc/kibubu/node/master.key.replaces-lost").read_text() == f"{lost}\n"


def test_rotation_adds_one_key_even_if_interrupted_and_an_old_bundle_cannot_undo_it(upgraded: Site) -> None:
    plan, rotate = upgraded.plan, ("rotate-master-key", "--yes")
    upgraded.run(*rotate, refused="has no master key")
    upgraded.run("master-key")
    upgraded.install(*HOSTS)
    first, old_bundle = plan.master_key_file.read_bytes(), shutil.copy(plan.bundle_file("n1"), plan.folder / "old.tar")
    rotate_master_key(plan, 0)  # The command is killed before it has made the bundles.
    upgraded.run(*rotate)
    upgraded.install(*HOSTS)
    assert master_keys_in((plan.folder / "n1/etc/kibubu/node/master.key").read_bytes())[:-1] == (first,)
    upgraded.is_rotating = True
    upgraded.run(*rotate, refused="has not finished the rotation")
    assert "lacks the master key" in run("host", "install", old_bundle, "--root", plan.folder / "n1", fails=True)
    write_secret(plan.master_key_file, plan.master_key_file.read_bytes()[:-20])
    upgraded.run(*rotate, refused="damaged or truncated")


def test_host_whose_node_has_moved_loses_the_master_key(tmp_path: Path) -> None:
    install(made(tmp_path / "plan"), "b", tmp_path / "b")
    swapped = PLAN.replace('["edge"]', '["edge", "node"]').replace('["node"]', '["edge"]', 1)
    install(made(tmp_path / "plan", swapped), "b", tmp_path / "b")
    assert not state_of(tmp_path / "b/etc/kibubu/node")


def test_host_check_reports_the_master_key(upgraded: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    def level() -> str:
        (found,) = (one for one in checking.check(upgraded.folder / "n1") if one.topic == "keys")
        return found.level

    for name in ("check_clock", "check_names", "check_port"):
        monkeypatch.setattr(checking, name, lambda *_: [])
    assert level() == WARNING
    upgraded.run("master-key")
    upgraded.install("n1")
    assert level() == OK
    write_secret(upgraded.folder / "n1/etc/kibubu/node/master.key", b"short")
    assert level() == PROBLEM
    run("host", "install", upgraded.plan.bundle_file("n1"), "--root", upgraded.folder / "n1", "--overwrite")
    assert level() == OK
