"""`kibubu host install` into a folder; tests/hosts does it as root, with users."""

from __future__ import annotations

import shutil
from pathlib import Path

from msgspec.structs import replace

from cluster.host.bundle import Bundle, digests_of, pack, unpack
from cluster.host.plan_state import offer_model, read_record, write_record
from cluster.host.services import under
from kibubu_shared.admin.layout import PROJECT_ROOT
from tests.cluster.host.plans import PLAN, install, made, run, state_of, written


def test_a_change_names_what_to_restart_and_a_dropped_service_loses_its_secrets(tmp_path: Path) -> None:
    plan, root = made(tmp_path / "plan"), tmp_path / "a"
    install(plan, "a", root)
    before = state_of(root)
    assert install(plan, "a", root) == "a: 0 of its files changed\n"
    assert state_of(root) == before
    made(plan.parent, PLAN.replace('"sms", ', "") + 'edge.default_language = "sw"')
    steps = [line.partition("systemctl ")[2] for line in install(plan, "a", root).splitlines()[1:]]
    assert steps == ["daemon-reload", "restart kibubu-edge", "stop kibubu-sms", "restart kibubu-review"]
    assert not state_of(root / "etc/kibubu/sms")


def test_a_wrong_bundle_changes_nothing(tmp_path: Path) -> None:
    plan, root = made(tmp_path / "plan"), tmp_path / "b"
    older = (plan.parent / "bundles/b.tar").read_bytes()
    install(made(plan.parent, PLAN + "node.storage.reserve_mib = 1"), "b", root)
    before, stray = state_of(root), {Path("/etc/kibubu/node/../../stray"): b""}
    assert "is for c of kibubu-ug" in install(plan, "c", root, "--overwrite", fails=True)
    assert "another ca.crt" in install(made(tmp_path / "second"), "b", root, "--overwrite", fails=True)
    for message, content in {
        "is older": older,
        "not a complete bundle": older[:700],
        "is damaged": older.replace(b"NoNewPrivileges=yes", b"NoNewPrivileges=off"),
        "not a file that this": pack(Bundle(replace(unpack(older).manifest, digests=digests_of(stray)), stray)),
    }.items():
        (plan.parent / "bundles/b.tar").write_bytes(content)
        assert message in install(plan, "b", root, fails=True)
    assert state_of(root) == before


def test_a_host_that_was_set_up_by_hand_is_taken_over_only_with_its_own_keys(tmp_path: Path) -> None:
    first, second, root = made(tmp_path / "first"), written(tmp_path / "second"), tmp_path / "b"
    install(first, "b", root)
    (root / "etc/kibubu/installed.json").unlink()
    (root / "etc/systemd/system/kibubu-node.service").write_text("mine")
    shutil.copytree(first.parent / "certificates", second.parent / "certificates")
    run("host", "make", second, "--new")
    assert "another pin.key" in install(second, "b", root, "--overwrite", fails=True)
    for name in ("keys/pin.key", "keys/master.key"):
        (first.parent / name).replace(second.parent / name)
    write_record(second.parent, replace(read_record(second.parent), master_key=""))
    run("host", "make", second)
    assert "kibubu-node.service was written by hand" in install(second, "b", root, fails=True)
    assert "1 of its files changed" in install(second, "b", root, "--overwrite")


def test_an_offered_model_arrives_where_the_sidecar_is_told_to_look(tmp_path: Path) -> None:
    plan, model = made(tmp_path / "plan"), PROJECT_ROOT / "fraud/first_model"
    on_host = under(tmp_path / "a", offer_model(plan.parent, model))
    install(made(plan.parent), "a", tmp_path / "a")
    assert (on_host / "model.cbm").read_bytes() == (model / "model.cbm").read_bytes()
    assert on_host.name not in (on_host.parents[1] / "config.toml").read_text()
    (plan.parent / "models/in-use").symlink_to(model)
    install(made(plan.parent), "a", tmp_path / "a")
    assert on_host.name in (on_host.parents[1] / "config.toml").read_text()
