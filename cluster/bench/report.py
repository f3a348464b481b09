"""Reports a benchmark as a table with targets and ratios, a JSON file for later comparison, and plots."""

from __future__ import annotations

import json
import os
import platform
import subprocess
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from rich.table import Table

from cluster.bench.decisions import DECIDED
from cluster.bench.measurement import Measurement, Spread
from cluster.bench.meters import NOISE_CORES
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
_COLUMNS = (
    "what", "batch", "clients", "fraud", "per second", "CPU us each", "bytes each", "calls", "p50 ms", "p99 ms",
    "silence ms",
)  # fmt: skip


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
    parts = []
    if target.per_second is not None:
        parts.append(f"{target.per_second:,.0f}/s")
    if target.cpu_us_each is not None:
        parts.append(f"{target.cpu_us_each:g} us")
    if target.p50_ms is not None:
        parts.append(f"p50 {target.p50_ms:g} ms")
    if target.p99_ms is not None:
        parts.append(f"p99 {target.p99_ms:g} ms")
    if target.p99_times is not None:
        parts.append(f"others' p99 x{target.p99_times:g}")
    return ", ".join(parts) or "-"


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
    """Write the JSON file and the plots, and return their paths, JSON first. `more` is added to the JSON."""
    from cluster.bench.plots import write_plots

    folder.mkdir(parents=True, exist_ok=True)
    stem = _free_stem(folder)
    path = stem.with_suffix(".json")
    text = json.dumps({**about(), **more, "results": [row.as_json() for row in rows]}, indent=2)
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
