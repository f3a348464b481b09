"""A real cluster of its own, because the tests replace the fraud rules."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

from cluster.operations import documents, lifecycle
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.layout import Layout, free_port_base
from tests.guards.scene import Cluster, Scene


@pytest.fixture(scope="package")
def guarded_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    layout = Layout(home=tmp_path_factory.mktemp("guards"), port_base=free_port_base())
    try:
        lifecycle.up(layout, lambda _: None, with_prometheus=False)
        with (
            operator_caller(layout, deadline_s=60) as caller,
            httpx.Client(base_url=f"http://{layout.api_edge_address}", timeout=60) as api,
            httpx.HTTPTransport() as console,
        ):
            documents.change_fraud_mode(
                caller, documents.WATCH, "test"
            )  # only the rules stop payments, whatever the hour
            yield Cluster(layout, caller, api, console)
    finally:
        lifecycle.down(layout, lambda _: None)


@pytest.fixture
def scene(guarded_cluster: Cluster, tmp_path: Path) -> Scene:
    return Scene(guarded_cluster, tmp_path)
