"""Commands that know a cluster only by the file of --cluster."""

from __future__ import annotations

from pathlib import Path

import pytest
import tomli_w

from cluster.host.plan_state import PlanState, write_record
from kibubu_shared.admin.access.certificates import ensure_certificates
from kibubu_shared.admin.layout import OPERATOR, Layout
from tests.cluster.host.plans import made, run
from tests.cluster.one_node import served


def file_of(local: Layout, folder: Path, currency: str = "KES") -> Path:
    ensure_certificates(local.certificates, [(OPERATOR, "far")])
    content = {
        "currency": currency, "person": "far", "certificates": str(local.certificates),
        "sidecars": [local.fraud_address], "nodes": {one: local.api_address(one) for one in local.node_ids},
    }  # fmt: skip
    (folder / "cluster.toml").write_text(tomli_w.dumps(content))
    return folder / "cluster.toml"


def test_what_needs_local_processes_or_the_plan_says_so(tmp_path: Path) -> None:
    made(tmp_path)
    far = ("--cluster", tmp_path / "staff/amina/cluster.toml")
    for words in (["up"], ["down"], ["kill", "n1"], ["start", "n1"], ["pause", "n1"]):
        assert "of a local cluster" in run(*far, *words, fails=True)
    assert "kibubu backups" in run(*far, "backup", tmp_path / "copy", fails=True)
    assert "--with: must be" in run(*far, "restart", "--rolling", fails=True)
    assert "beside the plan" in run(*far, "fraud", "analyst", "zawadi", fails=True)
    assert "baraka has no certificate" in run(*far, "fraud", "mode", "--as", "baraka", fails=True)
    assert "cluster_id: unknown" in run("--cluster", tmp_path / "plan.toml", "status", fails=True)


def test_numbers_and_amounts_are_those_of_the_cluster_s_country(tmp_path: Path) -> None:
    with served(tmp_path) as (local, _):
        far = ("--cluster", file_of(local, tmp_path, "UGX"))
        run(*far, "account", "register", "0772000001", "Wanjiku", "--currency", "KES")
        agent = ("account", "open", "agent", "20001", "Nakato", "--phone", "0772000001", "--pin", "7391")
        run(*far, *agent)
        assert "refused" in run(*far, *agent, fails=True)
        assert run(*far, "balance", "0772000001").startswith("Nakato (#2): UGX 0,")


@pytest.mark.cluster
@pytest.mark.usefixtures("operator")
def test_a_running_cluster(cluster: Layout, tmp_path: Path) -> None:
    far, touched = ("--cluster", file_of(cluster, tmp_path)), tmp_path / "touched"
    assert "leader" in run(*far, "status")
    assert "n1 has a ledger" in run(*far, "host", "begin", fails=True)
    assert f"{cluster.fraud_address}: champion" in run(*far, "fraud", "model")
    write_record(tmp_path, PlanState(origin="here"))
    assert "install the bundles" in run(*far, "fraud", "model", "--challenge", cluster.fraud_model_dir, fails=True)
    assert len(list(tmp_path.glob("models/offered/*/model.cbm"))) == 1
    for ending, message in (("true", "ended before"), ("false", "exit status 1")):
        assert message in run(
            *far, "restart", "--rolling", "--with", f"echo {{host}} >> {touched}; {ending}", fails=True
        )
    assert touched.read_text().split() == ["127.0.0.1"] * 2
