"""Three hundred seeds with every oracle on. The fixed ones prove that each kind of fault and each crash point really
happens; the rest are new whenever the node's sources change. More: `kibubu simulate --start 301 --seeds 1000`."""

from __future__ import annotations

import hashlib
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.simulation.plan import make_plan
from tests.simulation.points import POINTS
from tests.simulation.profiles import FAULT_KINDS
from tests.simulation.run import Summary, run_many, run_seed
from tests.turns import on_turn

ROOT = Path(__file__).resolve().parents[2]
FIXED_SEEDS = range(1, 261)  # it takes about 250 to die at three quarters of the crash points
FRESH_SEEDS_COUNT = 300 - len(FIXED_SEEDS)
ROT_SEEDS = range(261, 500)  # few seeds flip a bit, so those of these that do are played as well
JOBS = 2
HARM = (  # what faults lead to, counted where it happens
    "answer_lost", "bit_flipped", "bit_overwritten", "client_cut", "damage_found", "disk_really_lost", "disk_slow",
    "frame_held", "frame_lost", "frame_reordered", "frame_repeated", "handed_over", "older_copy_put_back",
    "older_running_copy_put_back", "older_copy_refused", "outcome_unknown", "rejoined", "sidecar_dead", "sidecar_lies",
    "sidecar_slow",
    "snapshot_installed", "snapshot_made", "stopped_on_sync_error", "stream_ended", "sync_failed", "unknown_resolved",
)  # fmt: skip


def fresh_seeds(sources: Path) -> range:
    """The same for the same sources, so a failure can be repeated."""
    digest = hashlib.sha256()
    for path in sorted(sources.rglob("*.py")):
        digest.update(path.read_bytes())
    start = FIXED_SEEDS.stop + int.from_bytes(digest.digest()[:4], "big")
    return range(start, start + FRESH_SEEDS_COUNT)


def run_without_violation(seeds: range, jobs: int = JOBS) -> Summary:
    summary, seconds = run_many(seeds, jobs)
    print(f"{summary.seeds} seeds, {summary.seeds / seconds:.1f} seeds/s, {summary.seconds / 3600:.1f} simulated hours")
    print(dict(summary.faults), dict(summary.died))
    for failed in summary.failed:
        pytest.fail(f"{failed.violations}\npython -m tests.simulation --trace --start {failed.seed}")
    assert summary.seeds == len(seeds)
    assert summary.acknowledgements > 20 * len(seeds)
    assert summary.reads > 10 * len(seeds)
    return summary


def test_a_few_seeds_keep_every_promise() -> None:
    run_without_violation(FIXED_SEEDS[:4], jobs=1)


def test_a_node_is_rebuilt_after_a_job_reads_a_flipped_bit() -> None:
    result = run_seed(2_702_224)
    assert result.violations == []
    assert result.faults["damage_found"] == result.faults["bit_flipped"] > 0


def test_fresh_seeds_change_with_the_sources_only(tmp_path: Path) -> None:
    source = tmp_path / "part" / "module.py"
    source.parent.mkdir()
    source.write_text("one")
    before = fresh_seeds(tmp_path)
    source.with_suffix(".pyc").write_text("no source")
    assert fresh_seeds(tmp_path) == before
    source.write_text("two")
    assert set(fresh_seeds(tmp_path)).isdisjoint(before)


@pytest.mark.long
@pytest.mark.unhurried
def test_fresh_seeds_keep_every_promise(capsys: pytest.CaptureFixture[str]) -> None:
    seeds = fresh_seeds(ROOT / "node")
    with capsys.disabled():
        print(f"\nfresh seeds: kibubu simulate --start {seeds.start} --seeds {len(seeds)}")
    run_without_violation(seeds)


@pytest.mark.long
@pytest.mark.unhurried
def test_fixed_seeds_meet_every_fault_and_keep_every_promise() -> None:
    summary = run_without_violation(FIXED_SEEDS)
    for seed in ROT_SEEDS:
        if any(fault.kind == "bit_rot" for fault in make_plan(seed).faults):
            summary.add(run_seed(seed))
    assert summary.failed == []
    assert [kind for kind in (*FAULT_KINDS, *HARM) if not summary.faults[kind]] == []
    assert [point for point in POINTS if not summary.reached[point]] == []
    survived = [point for point in POINTS if not summary.died[point]]
    assert len(survived) <= len(POINTS) // 4, survived


def simulate(*arguments: str, hash_seed: str = "0") -> subprocess.CompletedProcess[str]:
    environment = os.environ | {"PYTHONHASHSEED": hash_seed, "PYTHONPATH": f"{ROOT}:{ROOT / 'proto' / 'gen'}"}
    return subprocess.run(
        [sys.executable, "-m", "tests.simulation", *arguments],
        cwd=ROOT, env=environment, capture_output=True, text=True, check=False,
    )  # fmt: skip


@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("seed", ["3", pytest.param("17", marks=pytest.mark.long)])
def test_same_seed_has_the_same_trace_in_every_process(seed: str) -> None:
    traces = [simulate("--trace", "--start", seed, hash_seed=hash_seed).stdout for hash_seed in ("1", "4242")]
    assert "trace hash" in traces[0]
    assert traces[0] == traces[1]


def test_other_seeds_have_other_traces() -> None:
    assert run_seed(3).trace_hash != run_seed(4).trace_hash


@pytest.mark.long
@pytest.mark.unhurried
@on_turn(0)
def test_failing_seed_is_shrunk_and_can_be_repeated() -> None:
    found = simulate("--seeds", "20", "--jobs", "1", "--canary", "commit_when_appended")
    assert found.returncode == 1
    lines = found.stdout.splitlines()
    assert any(line.startswith("VIOLATION in seed ") for line in lines)
    command = lines[-1].split()
    assert command[:3] == ["python", "-m", "tests.simulation"]
    again = simulate(*command[3:])
    assert again.returncode == 1
    assert "VIOLATION" in again.stdout
    without_the_bug = simulate(*command[3 : command.index("--canary")])
    assert without_the_bug.returncode == 0, without_the_bug.stdout[-2_000:]
