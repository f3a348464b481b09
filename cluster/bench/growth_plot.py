"""Plots the call time along each scaling axis, with the tenfold bound drawn from each point."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from cluster.bench.growth import BROKEN, HOLDS, TIMES, UNDECIDED, Curve

_COLOURS = {HOLDS: "#1f6f54", UNDECIDED: "#b36b00", BROKEN: "#b3261e"}


def write_growth_plot(curves: Sequence[Curve], path: Path) -> Path:
    import matplotlib as mpl

    mpl.use("Agg")
    from matplotlib import pyplot

    size = (max(3.6 * len(curves), 7.5), 4.4)
    figure, (panels,) = pyplot.subplots(1, len(curves), figsize=size, layout="constrained", sharey=True, squeeze=False)
    for panel, curve in zip(panels, curves, strict=True):
        _draw(panel, curve)
    panels[0].set_ylabel("ms a call (median and range of the repeats)")
    figure.suptitle("Ten times as much must not take more than ten times as long (dashed)")
    figure.savefig(path, dpi=120)
    pyplot.close(figure)
    return path


def _draw(panel: Any, curve: Curve) -> None:
    for step in curve.steps:
        sizes, colour = (step.before.size, step.after.size), _COLOURS[step.verdict]
        first_ms, second_ms = step.before.call_ms.median, step.after.call_ms.median
        panel.plot(sizes, (first_ms, TIMES * first_ms), color="grey", linestyle="--", linewidth=1)
        panel.plot(sizes, (first_ms, second_ms), color=colour, linewidth=2)
        middle = ((sizes[0] * sizes[1]) ** 0.5, (first_ms * second_ms) ** 0.5)
        text = f"x{step.times:.1f}" + ("" if step.verdict == HOLDS else f"\n{step.verdict}")
        panel.annotate(text, middle, xytext=(4, -5), textcoords="offset points", va="top", color=colour)
    for point in curve.points:
        took = point.call_ms
        panel.errorbar(
            point.size, took.median, [[took.median - took.low], [took.high - took.median]], fmt="ko", ms=4, capsize=3
        )
    panel.set(xscale="log", yscale="log", xlabel=curve.name)
    panel.set_xticks([one.size for one in curve.points], [f"{one.size:,}" for one in curve.points])
    panel.tick_params(axis="x", which="minor", bottom=False, labelbottom=False)
    panel.yaxis.set_major_formatter("{x:,g}")
    panel.margins(0.1)
    panel.grid(visible=True, alpha=0.3)
