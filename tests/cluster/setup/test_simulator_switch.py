"""Only a new demo cluster gets the simulator of outside partners."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

from cluster.operations import lifecycle
from cluster.setup import edges
from kibubu_shared.admin.layout import Layout


@pytest.mark.parametrize(
    ("nodes_with_data", "had_simulator", "empty", "has_simulator"),
    [
        ((), False, False, True),
        ((), True, True, False),  # An earlier start of a demo failed.
        (("n2", "n3"), False, False, False),
        (("n1", "n2", "n3"), True, False, True),
    ],
)
def test_provider_is_chosen_only_while_no_node_has_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, nodes_with_data: tuple[str, ...], *, had_simulator: bool,
    empty: bool, has_simulator: bool,
) -> None:  # fmt: skip
    layout = Layout(home=tmp_path, port_base=7_100)
    for node_id in nodes_with_data:
        layout.data_dir(node_id).mkdir(parents=True)
    if had_simulator:
        edges.switch_on_simulator(layout)
    monkeypatch.setattr(lifecycle, "prepare", Mock(side_effect=InterruptedError))  # before any process starts
    with pytest.raises(InterruptedError):
        lifecycle.up(layout, lambda _: None, empty=empty, with_simulator=True)
    assert layout.has_simulator == has_simulator
