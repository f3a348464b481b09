"""`kibubu restore` puts the data of all nodes in its place, or of none. What a node itself does is played."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.setup.config_files import prepare
from kibubu_shared.admin.layout import NODE_IDS, SMS, Layout
from tests.cluster.command import kibubu

GENERATION = "20261220T140533Z-0123456789abcdef"


@pytest.fixture
def layout(tmp_path: Path) -> Layout:
    layout = Layout(tmp_path / "home", 23_000)
    prepare(layout)
    for name in (*NODE_IDS, SMS):
        layout.data_dir(name).mkdir(exist_ok=True)
        (layout.data_dir(name) / "books").write_text(f"of {name}")
    (layout.home / "data" / "n1.restored").mkdir()  # a call that was killed has left it
    return layout


def play(monkeypatch: pytest.MonkeyPatch, breaks_at: str = "") -> list[tuple[str, ...]]:
    """The calls of the node's program."""
    calls: list[tuple[str, ...]] = []

    def node_backup(action: str, folder: Path, *options: str) -> str:
        if action == "loss":
            return "Every later payment is lost."
        calls.append(options)
        into = Path(options[options.index("--into") + 1])
        into.mkdir()
        if into.name == f"{breaks_at}.restored":
            raise KeyboardInterrupt
        (into / "books").write_text("restored")
        return f"{into.name}: the ledger\nAt n2, n3: restore FOLDER --generation {GENERATION}"

    monkeypatch.setattr("cluster.commands.backups._node_backup", node_backup)
    return calls


def books(layout: Layout) -> list[str]:
    return [(layout.data_dir(name) / "books").read_text() for name in (*NODE_IDS, SMS)]


def test_all_nodes_begin_the_same_generation_and_their_data_is_kept(
    layout: Layout, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls = play(monkeypatch)
    shown = kibubu(layout, "restore", "backup")
    assert shown.startswith("Every later payment is lost.")
    assert [call[4:] for call in calls] == [(), ("--generation", GENERATION), ("--generation", GENERATION)]
    assert books(layout) == ["restored"] * 3 + ["of sms"]  # the outbox finds its place by itself
    for name in NODE_IDS:
        kept = layout.home / "data" / f"{name}-before-1"
        assert (kept / "books").read_text() == f"of {name}"
        assert str(kept) in shown


def test_a_restore_that_is_interrupted_changes_nothing(layout: Layout, monkeypatch: pytest.MonkeyPatch) -> None:
    before = books(layout)
    play(monkeypatch, breaks_at="n2")
    assert "interrupted; all data is where it was" in kibubu(layout, "restore", "backup", fails=True)
    play(monkeypatch)
    renamed = Path.rename

    def rename(path: Path, target: Path) -> Path:
        if path.name == "n3.restored":
            raise OSError("no more")
        return renamed(path, target)

    monkeypatch.setattr(Path, "rename", rename)
    kibubu(layout, "restore", "backup", fails=True)
    assert books(layout) == before
    assert sorted(path.name for path in (layout.home / "data").iterdir()) == [*NODE_IDS, SMS]
