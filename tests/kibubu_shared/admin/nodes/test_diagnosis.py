"""What ails a node is said at once, with what to do; what passes by itself is waited for, and said as well."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from kibubu.admin.v1.admin_pb2 import GetStatusResponse

from cluster.cli import main
from cluster.operations import lifecycle
from cluster.setup.config_files import prepare
from kibubu_client.errors import NotAppliedError
from kibubu_shared.admin.layout import NODE_IDS, Layout
from kibubu_shared.admin.nodes import health, processes, services
from kibubu_shared.admin.nodes.health import node_problems, wait_for_healthy_nodes
from kibubu_shared.admin.nodes.services import ClusterError
from tests.cluster.phone import wait_for


class Nodes:
    """Stands for a Caller: three nodes that say of themselves what a test lets them say."""

    def __init__(self, layout: Layout) -> None:
        self.said: dict[str, GetStatusResponse | None] = {}
        self.on_asked: Callable[[], None] = lambda: None
        self._names = {layout.api_address(node_id): node_id for node_id in NODE_IDS}
        for node_id in NODE_IDS:
            self.say(node_id)

    def say(self, node_id: str, **changes: Any) -> None:
        fields = {
            "role": "leader" if node_id == "n1" else "follower", "leader_id": "n1", "voter": True, "storage": "ok",
            "commit_position": 2_009, "applied_position": 2_009, "peers_connected": 2,
        }  # fmt: skip
        self.said[node_id] = GetStatusResponse(node_id=node_id, **(fields | changes))

    def one(self, address: str, *_: Any, **__: Any) -> GetStatusResponse:
        self.on_asked()
        status = self.said[self._names[address]]
        if status is None:
            raise NotAppliedError("it does not answer")
        return status


@pytest.fixture
def layout(tmp_path: Path) -> Iterator[Layout]:
    layout = Layout(home=tmp_path, port_base=23_000)
    yield layout
    for node_id in NODE_IDS:
        processes.kill(layout.pid_file(node_id))


def run(layout: Layout, node_id: str) -> bool:
    """A process that is no node, and never answers."""
    command = [sys.executable, "-c", "import signal; signal.pause()"]
    return processes.start(
        node_id, command, pid_file=layout.pid_file(node_id), log_file=layout.log_file(node_id), cwd=layout.home
    )


def pause(layout: Layout, node_id: str) -> None:
    processes.pause(layout.pid_file(node_id))
    wait_for(lambda: processes.is_paused(layout.pid_file(node_id)))


AILING: list[tuple[dict[str, Any], str]] = [
    ({"voter": False}, "n2 has no vote: its disk was lost, and it has not caught up yet"),
    ({"storage": "low"}, "n2 has no room for new payments: free some space on its disk"),
    ({"role": "stuck"}, "n2 makes no progress: its disk hangs"),
    ({"applied_position": 9}, "n2 is behind by 2,000 of the log's entries"),
    ({"peers_connected": 1}, "n2 is connected to 1 of 2 other nodes"),
    ({"leader_id": "n3"}, "the nodes do not agree on a leader"),
]


@pytest.mark.parametrize(("changes", "told"), AILING)
def test_a_node_that_is_not_well_is_told_with_its_reason(layout: Layout, changes: dict[str, Any], told: str) -> None:
    nodes: Any = Nodes(layout)
    assert node_problems(layout, nodes) == []
    nodes.say("n2", **changes)
    assert list(map(str, node_problems(layout, nodes))) == [told]


def test_a_follower_that_trails_a_busy_leader_is_well(layout: Layout, monkeypatch: pytest.MonkeyPatch) -> None:
    nodes: Any = Nodes(layout)
    nodes.say("n2", commit_position=1_990, applied_position=1_990)

    def move_on(seconds: float) -> None:
        nodes.say("n1", commit_position=2_050, applied_position=2_050)
        nodes.say("n2", commit_position=2_030, applied_position=2_030)

    monkeypatch.setattr(health.time, "sleep", move_on)
    assert node_problems(layout, nodes) == []


def test_a_silent_node_is_told_by_its_process(layout: Layout) -> None:
    nodes: Any = Nodes(layout)
    nodes.said["n2"] = None
    assert str(*node_problems(layout, nodes)) == "n2 does not run: `kibubu start n2`"
    run(layout, "n2")
    assert str(*node_problems(layout, nodes)) == f"n2 is running, but does not answer yet ({layout.log_file('n2')})"
    pause(layout, "n2")
    assert str(*node_problems(layout, nodes)) == "n2 is paused: `kibubu resume n2`"


def test_after_an_interrupted_restart_the_next_one_names_the_missing_node_and_touches_nothing(layout: Layout) -> None:
    nodes: Any = Nodes(layout)
    nodes.said["n2"] = None
    run(layout, "n3")
    with pytest.raises(ClusterError, match=r"^n2 does not run: `kibubu start n2` \(nothing was restarted\)$"):
        services.rolling_restart(layout, nodes, NODE_IDS, print)
    assert lifecycle.running(layout) == ["n3"]


def test_the_next_node_waits_for_the_vote_of_the_one_before(layout: Layout, monkeypatch: pytest.MonkeyPatch) -> None:
    nodes: Any = Nodes(layout)
    said: list[str] = []
    started: list[str] = []

    def start(_: Layout, node_id: str) -> None:
        started.append(node_id)
        nodes.say(node_id, voter=False)
        left = iter(range(12))
        nodes.on_asked = lambda: nodes.say(node_id) if next(left, None) is None else None

    monkeypatch.setattr(services, "start_service", start)
    monkeypatch.setattr(health, "_REPORT_AFTER_S", 0.0)
    services.rolling_restart(layout, nodes, NODE_IDS, said.append)
    assert started == ["n2", "n3", "n1"]
    assert [line.partition(":")[0] for line in said] == [
        "waiting", "restarted n2", "waiting", "restarted n3", "waiting", "restarted n1, which led",
    ]  # fmt: skip
    assert said[0] == "waiting: n2 has no vote: its disk was lost, and it has not caught up yet"
    nodes.on_asked = lambda: None
    nodes.say("n3", voter=False)
    assert [str(one)[:14] for one in wait_for_healthy_nodes(layout, nodes, 0.0)] == ["n3 has no vote"]


def test_a_restart_that_is_interrupted_says_which_node_may_not_run(
    layout: Layout, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    said: list[str] = []
    monkeypatch.setattr(services, "start_service", interrupted)
    with pytest.raises(KeyboardInterrupt):
        services.rolling_restart(layout, Nodes(layout), ["n2"], said.append)  # type: ignore[arg-type]
    assert said == ["n2 was being restarted, and may be down: `kibubu start n2`"]


def test_status_and_up_tell_the_same(layout: Layout, monkeypatch: pytest.MonkeyPatch) -> None:
    prepare(layout)
    run(layout, "n3")
    pause(layout, "n3")
    told = CliRunner().invoke(main, ["status"], env={"KIBUBU_HOME": str(layout.home), "KIBUBU_PORT_BASE": "23000"})
    assert told.output.splitlines()[-4:-1] == [
        "n1 does not run: `kibubu start n1`", "n2 does not run: `kibubu start n2`", "n3 is paused: `kibubu resume n3`",
    ]  # fmt: skip
    monkeypatch.setattr(lifecycle, "start_service", lambda *_: False)
    with pytest.raises(ClusterError, match=r"^n3 is paused: `kibubu resume n3`$"):
        lifecycle.up(layout, print, with_prometheus=False)
