"""`kibubu host replace`, with one real ledger in the place of the nodes that are left."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest
from cryptography import x509
from kibubu.admin.v1.admin_pb2 import GetStatusResponse

from cluster.host import bootstrap
from tests.cluster.host.plans import PLAN, made, run
from tests.cluster.one_node import served


def test_only_a_lost_host_s_certificates_are_withdrawn(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    statuses = {"127.0.7.3:7111": GetStatusResponse()}
    monkeypatch.setattr(bootstrap, "node_status", lambda caller, address: statuses.get(address))
    with served(tmp_path) as (local, _):
        port = f'[hosts.a.settings.node]\nlisten.api = "{local.api_address("n1")}"'
        plan, cert = made(local.home, PLAN.replace("127.0.7.1", "127.0.0.1") + port), local.certificates / "node-b.crt"
        before = cert.read_bytes()
        assert "it is not lost" in run("host", "replace", plan, "c", "--yes", fails=True)
        assert "HOST: must be one of" in run("host", "replace", plan, "z", "--yes", fails=True)
        assert "--yes" in run("host", "replace", plan, "b", fails=True)
        run("host", "replace", plan, "b", "--yes")
        document = run("--cluster", local.home / "cluster.toml", "document", "show", "refused_certificates", "all")
    ((name, since),) = tomllib.loads(document).items()
    old, new = (x509.load_pem_x509_certificate(one).not_valid_before_utc for one in (before, cert.read_bytes()))
    assert name == "spiffe://kibubu/node/b"
    assert old < since <= new
    assert cert.read_bytes() in (local.home / "bundles/b.tar").read_bytes()
