"""Reports a benchmark as a table with targets and ratios, a JSON file and plots, and compares two such reports.

A comparison marks the figures that changed by more than the spread of their repeats.
"""

from __future__ import annotations

import json
import os
import platform
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from matplotlib.figure import Figure
from rich.table import Table

from cluster.bench.measurement import Measurement, Spread
from cluster.bench.meters import DECIDED, NOISE_CORES
from cluster.bench.workloads import (
    BESIDE_PER_SECOND,
    P99_CALLS_MIN,
    REPLICAS,
    SIZE_SHARE_MIN,
    SYNCED_REPLICAS,
    Target,
    Workload,
)
from cluster.home import is_checkout
from kibubu_shared.admin.layout import PROJECT_ROOT

FORMAT = 2  # The version of the JSON file. --compare reads no other.
SYNC = f"synced to disk on {SYNCED_REPLICAS} of {REPLICAS} replicas before the acknowledgement"
CONDITIONS = (
    f"{SYNC}; load generator on the same machine; median (range) of the repeats; CPU of all processes "
    f"including the generator; p99 needs {P99_CALLS_MIN:,} calls a repeat, and shows stalls only under "
    "open-loop load; silence: the longest time without any answer; scored amounts are small except for "
    "the simulated population's, so few alarm the model; bulk: latencies are those of "
    f"{BESIDE_PER_SECOND:,} concurrent payments a second, whose CPU is included; ratio to target: 1 is "
    "reached, more is better"
)
_TARGET_FORMS = {
    "per_second": "{:,.0f}/s",
    "cpu_us_each": "{:g} us",
    "p50_ms": "p50 {:g} ms",
    "p99_ms": "p99 {:g} ms",
    "p99_times": "others' p99 x{:g}",
}
_COLUMNS = (
    "what", "batch", "clients", "fraud", "per second", "CPU us each", "bytes each", "calls", "p50 ms", "p99 ms",
    "silence ms",
)  # fmt: skip

AXES = ("batch", "clients", "stored")  # "stored" is the ledger's size.
_COLOUR = "#1f6f54"
Curve = list[tuple[int, Measurement]]

FIGURES = {"per_second": "per second", "cpu_us_each": "CPU us each", "p50_ms": "p50 ms", "p99_ms": "p99 ms"}
_MORE_IS_BETTER = frozenset({"per_second"})
_NEWEST = {"last": 1, "previous": 2}
_EDGE = 1e-9
REPEATS_MIN = 3  # With fewer, a change cannot be distinguished from noise.


def table(rows: list[Measurement]) -> Table:
    view = Table(title="Kibubu bench", caption="; ".join([CONDITIONS, *_town_texts(rows)]))
    for title in (*_COLUMNS, "of raw disk", "target", "ratio", "others' cores"):
        view.add_column(title, justify="left" if title in ("what", "fraud", "target") else "right")
    for row in rows:
        setting = row.setting
        view.add_row(
            f"{setting.what}, town" if setting.of_town else setting.what,
            f"{setting.batch:,}",
            _clients_text(setting),
            _fraud_text(row),
            _ranged(row.per_second, ",.0f"),
            _ranged(row.cpu_us_each, ".2f"),
            f"{row.written_bytes_each.median:,.0f}",
            f"{row.calls:,}",
            f"{row.p50_ms.median:.1f}",
            f"{row.p99_ms.median:.1f}" if row.has_p99 else "-",
            f"{row.silence_ms:.0f}",
            f"{row.ratio_to_reference:.2f}",
            target_text(setting.target),
            ", ".join(f"{ratio:.2f}" for ratio in row.ratios_to_target().values()) or "-",
            f"{row.foreign_cores.median:.2f}{' !' if row.foreign_cores.median > NOISE_CORES else ''}",
        )
    return view


def _town_texts(rows: list[Measurement]) -> Iterator[str]:
    for row in rows:
        decided = {name.removeprefix(DECIDED): count for name, count in row.others.items() if name.startswith(DECIDED)}
        if row.setting.of_town and decided:
            counts = ", ".join(f"{name} {count:,}" for name, count in sorted(decided.items()))
            yield (f"the model on the simulated population's {row.setting.what}, a month of them in seconds: {counts}")


def _clients_text(setting: Workload) -> str:
    if setting.rate_share:
        return f"open-loop, {setting.rate_share:.0%}"
    return f"{setting.clients:,}, {setting.think_s:g} s apart" if setting.think_s else f"{setting.clients:,}"


def _fraud_text(row: Measurement) -> str:
    if not row.setting.fraud_in_path:
        return "-"
    return "in the path" if row.stopped_share is None else f"stops {row.stopped_share:.2%}"


def _ranged(value: Spread, form: str) -> str:
    return f"{value.median:{form}} ({value.low:{form}}..{value.high:{form}})"


def target_text(target: Target) -> str:
    wanted = asdict(target).items()
    return ", ".join(_TARGET_FORMS[name].format(value) for name, value in wanted if value is not None) or "-"


def commit() -> str:
    """Return the checkout's commit, with "+changes" if files are modified, or "" outside a checkout."""
    shown = _git("rev-parse", "HEAD") if is_checkout() else ""
    return f"{shown}+changes" if shown and _git("status", "--porcelain", "--untracked-files=no") else shown


def _git(*arguments: str) -> str:
    try:
        done = subprocess.run(["git", *arguments], cwd=PROJECT_ROOT, capture_output=True, text=True, check=False)
    except OSError:
        return ""
    return done.stdout.strip() if done.returncode == 0 else ""


def about() -> dict[str, Any]:
    """Return the conditions of the whole run: time, commit, replication and machine."""
    return {
        "format": FORMAT,
        "made_at": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        "commit": commit(),
        "conditions": CONDITIONS,
        "replicas": REPLICAS,
        "sync": SYNC,
        "machine": {"cores": os.cpu_count(), "machine": platform.machine(), "python": platform.python_version()},
    }


def write(rows: list[Measurement], folder: Path, **more: Any) -> list[Path]:
    """Write the JSON file and the plots, and return their paths, JSON first. `more` may hold dataclasses."""

    folder.mkdir(parents=True, exist_ok=True)
    stem = _free_stem(folder)
    path = stem.with_suffix(".json")
    text = json.dumps({**about(), **more, "results": [row.as_json() for row in rows]}, indent=2, default=asdict)
    path.write_text(text + "\n", encoding="utf-8")
    return [path, *write_plots(rows, stem)]


def _free_stem(folder: Path) -> Path:
    """Return an unused file name stem. Two runs may end in the same second."""
    name = time.strftime("bench-%Y%m%d-%H%M%S", time.gmtime())
    stem, number = folder / name, 1
    while stem.with_suffix(".json").exists():
        number += 1
        stem = folder / f"{name}-{number}"
    return stem


def size_lines(rows: list[Measurement]) -> list[str]:
    """Return lines that compare each workload on a larger ledger with the same workload on the smallest."""
    smallest: dict[str, Measurement] = {}
    lines = []
    for row in rows:
        name = replace(row.setting, stored=0, accounts=0).name
        first = smallest.setdefault(name, row)
        if first is not row:
            share = row.per_second.median / first.per_second.median
            cost = first.cpu_us_each.median / row.cpu_us_each.median
            accounts = f"{row.setting.accounts:,} accounts and " if row.setting.accounts else ""
            lines.append(
                f"size, {name}: with {accounts}{row.setting.stored:,} transfers stored, {share:.2f} of the smallest "
                f"ledger's speed (target: {SIZE_SHARE_MIN:g}); by CPU time {cost:.2f}"
            )
    return lines


def write_plots(rows: list[Measurement], stem: Path) -> list[Path]:
    paths = [_bars(rows, stem.with_suffix(".png"))] if rows else []
    drawn = {axis: found for axis in AXES if (found := curves(rows, axis))}
    return paths + [_axis(found, axis, stem.with_name(f"{stem.name}-{axis}.png")) for axis, found in drawn.items()]


@contextmanager
def plot_file(path: Path, width: float, height: float) -> Iterator[Figure]:
    """Yield an empty figure of this size in inches, and save it after the block."""
    figure = Figure((width, height), layout="constrained")
    yield figure
    figure.savefig(path, dpi=120)


def curves(rows: list[Measurement], axis: str) -> dict[str, Curve]:
    """Group the rows that differ only in this axis into named curves of at least two points."""
    found: dict[str, Curve] = defaultdict(list)
    for row in rows:
        setting = row.setting
        held = {"batch": setting.batch, "clients": setting.clients, "stored": setting.stored}
        at = held.pop(axis)
        what = f"{setting.what}, open-loop" if setting.rate_share else setting.what
        what += " (simulated population)" if setting.of_town else ""
        what += f", accounts {setting.accounts:,}" if setting.accounts else ""
        name = ", ".join([what, *(f"{part} {value:,}" for part, value in held.items() if part != "stored" or value)])
        found[name].append((at, row))
    return {name: sorted(curve, key=lambda point: point[0]) for name, curve in found.items() if len(curve) > 1}


def _bars(rows: list[Measurement], path: Path) -> Path:
    with plot_file(path, 9, 0.5 * len(rows) + 1.5) as figure:
        axes = figure.subplots()
        names = [row.setting.name for row in rows]
        bars = axes.barh(names, [row.per_second.median for row in rows], color=_COLOUR)
        axes.bar_label(bars, labels=[f"{row.per_second.median:,.0f}" for row in rows], padding=3)
        for at, row in enumerate(rows):
            if row.setting.target.per_second is not None:
                axes.plot([row.setting.target.per_second] * 2, [at - 0.4, at + 0.4], color="black", linewidth=2)
        axes.set_xscale("log")
        axes.margins(x=0.15)
        axes.invert_yaxis()
        axes.set_xlabel("per second, three synced replicas (black: target)")
    return path


def _axis(found: dict[str, Curve], axis: str, path: Path) -> Path:
    with plot_file(path, 11, 4.5) as figure:
        rate, delay = figure.subplots(1, 2)
        for name, curve in found.items():
            at = [point for point, _ in curve]
            medians = [row.per_second.median for _, row in curve]
            below = [row.per_second.median - row.per_second.low for _, row in curve]
            above = [row.per_second.high - row.per_second.median for _, row in curve]
            rate.errorbar(at, medians, yerr=[below, above], marker="o", capsize=3, label=name)
            delay.plot(at, [row.silence_ms for _, row in curve], marker="o", label=name)
        for axes, title in ((rate, "per second"), (delay, "longest stall (ms)")):
            axes.set(xscale="symlog" if axis == "stored" else "log", yscale="log", xlabel=axis, ylabel=title)
            axes.grid(visible=True, alpha=0.3)
        rate.legend(fontsize="small")
    return path


class ComparisonError(Exception):
    """A result file is missing or unreadable, or the two runs cannot be compared."""


@dataclass(frozen=True, slots=True)
class Change:
    name: str  # The workload's name.
    figure: str
    before: float
    after: float
    verdict: str  # better | worse | within the noise | too few repeats

    @property
    def ratio(self) -> float:
        return self.after / self.before if self.before else 0.0


def read_report(name: str, folder: Path) -> dict[str, Any]:
    """Read a result file. `last` and `previous` mean the two newest runs in the folder; any other name is a path."""
    path = _newest(folder, name) if name in _NEWEST else Path(name)
    try:
        raw = json.loads(path.read_text(encoding="utf-8"))
    except (OSError, ValueError) as error:
        raise ComparisonError(f"{path}: cannot be read: {error}") from error
    if not isinstance(raw, dict) or raw.get("format") != FORMAT or not isinstance(raw.get("results"), list):
        raise ComparisonError(f"{path}: is not a result of `kibubu bench` in format {FORMAT}")
    return {**raw, "path": str(path)}


def _newest(folder: Path, name: str) -> Path:
    found = sorted(folder.glob("bench-*.json"), key=lambda path: path.stat().st_mtime_ns)
    if len(found) < _NEWEST[name]:
        raise ComparisonError(f"{name}: {folder} holds {len(found)} results of `kibubu bench`")
    return found[-_NEWEST[name]]


def changes(before: dict[str, Any], after: dict[str, Any]) -> list[Change]:
    """Compare the workloads that both runs have. Raises ComparisonError if they share none, or a figure is missing."""
    old = {row["name"]: row for row in before["results"]}
    both = [(old[row["name"]], row) for row in after["results"] if row["name"] in old]
    if not both:
        raise ComparisonError(f"{before['path']} and {after['path']} have no setting in common")
    try:
        return [_change(name, was, now) for was, now in both for name in FIGURES if _is_known(name, was, now)]
    except (KeyError, TypeError) as error:
        raise ComparisonError(f"{before['path']}, {after['path']}: a figure is missing: {error}") from error


def _is_known(figure: str, *rows: dict[str, Any]) -> bool:
    """Return False for a p99 that is based on too few calls. Results of release 0.1.0 have no call count and pass."""
    return figure != "p99_ms" or all(row.get("calls", P99_CALLS_MIN) >= P99_CALLS_MIN for row in rows)


def _change(name: str, was: dict[str, Any], now: dict[str, Any]) -> Change:
    before, after = was[name], now[name]
    verdict = "within the noise"
    if min(was["repeats"], now["repeats"]) < REPEATS_MIN:
        verdict = "too few repeats"
    elif after["low"] > before["high"] + _EDGE or after["high"] < before["low"] - _EDGE:
        grew = after["median"] > before["median"]
        verdict = "better" if grew == (name in _MORE_IS_BETTER) else "worse"
    return Change(now["name"], name, float(before["median"]), float(after["median"]), verdict)


def comparison_table(before: dict[str, Any], after: dict[str, Any], found: list[Change]) -> Table:
    caption = "; ".join(
        f"{which}: {run['path']}, commit {str(run.get('commit', ''))[:12] or 'unknown'}"
        for which, run in (("before", before), ("after", after))
    )
    view = Table(title="Kibubu bench: after / before", caption=f"{caption}; better or worse: the ranges do not overlap")
    for title in ("setting", "figure", "before", "after", "ratio", ""):
        view.add_column(title, justify="left" if title in ("setting", "figure", "") else "right")
    for one in found:
        view.add_row(
            one.name, FIGURES[one.figure], f"{one.before:,.2f}", f"{one.after:,.2f}", f"{one.ratio:.2f}", one.verdict
        )
    return view
