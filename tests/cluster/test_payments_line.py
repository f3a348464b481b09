"""The last line of `kibubu status` is one true sentence about payments."""

from __future__ import annotations

import pytest
from kibubu.admin.v1 import admin_pb2

from cluster.operations.inspection import payments_line, status_table
from kibubu_shared.admin.layout import Layout

FULL = "refused, the disk of data_dir is nearly full"


def node(role: str = "follower", storage: str = "ok", payments: str = "refused, this node is not the leader") -> object:
    return admin_pb2.GetStatusResponse(role=role, storage=storage, payments=payments, term=3, voter=True)


def leader(storage: str = "ok", payments: str = "taken") -> object:
    return node("leader", storage, payments)


@pytest.mark.parametrize(
    ("nodes", "line"),
    [
        ((None, None, None), "refused, no node answers"),
        ((node(), node("candidate"), None), "refused, no node leads; n3: no answer"),
        (
            (node("candidate", "full"), node(storage="full"), None),
            "refused, no node leads, because the disks are nearly full (n1, n2)",
        ),
        ((node(), leader(), None), "taken"),
        ((leader(), node(storage="low"), node()), "taken; disk space is low on n2"),
        ((leader("low", FULL), node(storage="low"), node(storage="full")), f"{FULL} (n1, n2, n3)"),
        ((leader(), node(storage="full"), node(storage="full")), "not decided, most disks are full (n2, n3)"),
        ((leader(payments="refused, no tariff is in force"), node(), node()), "refused, no tariff is in force"),
        # nodes of release 0.1.0, which say less
        ((leader("low", ""), node(storage="low"), node()), "refused, the disks are nearly full (n1, n2)"),
        ((leader(payments=""), node(), node()), "not known, n1 is the leader and runs an older release"),
    ],
)
def test_one_true_sentence(nodes: tuple[object, ...], line: str) -> None:
    assert payments_line(dict(zip(("n1", "n2", "n3"), nodes, strict=True))) == f"payments: {line}"  # type: ignore[arg-type]


def test_the_table_shows_storage(tmp_path: object) -> None:
    status = admin_pb2.GetStatusResponse(role="leader", voter=True, storage="low", storage_free_bytes=5 << 30)
    table = status_table(Layout(home=tmp_path, port_base=23_000), {"n1": status})  # type: ignore[arg-type]
    assert [column.header for column in table.columns][-1] == "storage"
    assert list(table.columns[-1].cells) == ["low, 5 GiB"]
