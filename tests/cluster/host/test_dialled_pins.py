"""A new cluster's edges refuse a dialled PIN wherever they share one session store; an existing cluster's do not."""

from __future__ import annotations

import json
import tarfile

import pytest

from tests.cluster.host.plans import PLAN, made, run

WITH_REDIS = f'{PLAN}edge.sessions.redis_url = "redis://127.0.7.8/0"\n'
ONE_EDGE = PLAN.replace('"fraud", "edge", ', '"fraud", ')


def refuses(plan):
    with tarfile.open(plan.parent / "bundles" / "front.tar") as bundle:
        (name,) = (one for one in bundle.getnames() if one.endswith(".toml") and "edge" in one)
        return b"\nrefuse_dialled_pin = true" in bundle.extractfile(name).read()


@pytest.mark.parametrize(
    ("text", "expected"),
    [(WITH_REDIS, True), (ONE_EDGE, True), (PLAN, False), (f"{WITH_REDIS}edge.refuse_dialled_pin = false\n", False)],
    ids=["Redis", "one edge", "edges without a common store", "switched off"],
)
def test_a_new_cluster(tmp_path, text, expected):
    assert refuses(made(tmp_path, text)) == expected


def test_a_cluster_of_an_earlier_release_keeps_its_behaviour(tmp_path):
    plan, record = made(tmp_path, WITH_REDIS), tmp_path / "record.json"
    record.write_text(json.dumps({k: v for k, v in json.loads(record.read_text()).items() if "safe" not in k}))
    run("host", "make", plan)
    assert not refuses(plan)
