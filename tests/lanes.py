"""Decides in which lane of tests/run a test runs, in which order, and beside which others in one worker."""

import functools
import inspect
from pathlib import Path

import pytest
from xdist.scheduler import LoadFileScheduling

ROOT = Path(__file__).resolve().parents[1]
SMALL_LANES = ("cluster", "alone", "unhurried")
ONLY_COMPUTE = (
    "tests/ledger/", "tests/simulation/", "tests/ussd_edge/menu/", "tests/payments/", "tests/architecture/",
    "tests/kibubu_shared/tables/", "tests/fraud/simulate/", "tests/kibubu_shared/process/test_kernel_cache.py",
    *(f"tests/fraud/test_{name}.py" for name in ("comparison", "journeys", "holdout", "model", "trees", "tuning")),
    *(f"tests/storage/books/test_{name}.py" for name in ("closings", "id_runs", "row_chunks", "row_store", "verify")),
    *(f"tests/cluster/chaos/test_{name}.py" for name in ("checker", "saved_run")),
    *(f"tests/cluster/bench/test_{name}.py" for name in ("compare", "report")),
    "tests/service/test_warm_up.py", "tests/kibubu_client/test_phones.py", "tests/ussd_edge/test_catalogues.py",
    "tests/ussd_edge/gateways/test_formats.py",
)  # fmt: skip
INSTALLING = (
    "tests/install/test_application.py",
    "tests/install/test_extras.py",
    "tests/install/deploy/test_images.py",
)
DAYS, SEEDS = "tests/console/days/", "tests/simulation/test_seeds.py"
_FIRST, _USUAL, _LATE, _LAST = range(4)


@functools.cache
def may_have(marker, path):
    """Return whether a test file may use a lane's marker. The small lanes import no other file."""
    if marker == "unhurried" and path.is_relative_to(ROOT) and str(path.relative_to(ROOT)).startswith(ONLY_COMPUTE):
        return True
    return f"mark.{marker}" in path.read_text(encoding="utf-8")


def mark(items):
    for item in items:
        has_deadlines = inspect.iscoroutinefunction(item.obj)  # Its event loop runs on the real clock.
        if item.nodeid.startswith(ONLY_COMPUTE) and not has_deadlines:
            item.add_marker(pytest.mark.unhurried)
        if item.get_closest_marker("unhurried"):  # It may get almost no processor until the other lanes have ended.
            if has_deadlines:
                raise pytest.UsageError(f"{item.nodeid} is asynchronous, so it cannot be unhurried")
            item.add_marker(pytest.mark.timeout(3_600), append=False)
        for marker in SMALL_LANES:
            if not may_have(marker, item.path) and item.get_closest_marker(marker):
                raise pytest.UsageError(f"{item.nodeid} would run in no lane: write pytest.mark.{marker} in its file")


def sort(items):
    """A worker's shared cluster uses the processors until the worker ends, so the files that need it come last."""
    sharing = {item.path for item in items if "cluster" in item.fixturenames}
    items.sort(key=lambda item: (item.path in sharing, _turn(item)))


def _turn(item):
    """The unhurried lane first installs and compiles what the last clusters will need. It ends with the seeds, which
    can use all processors."""
    name = item.nodeid
    if name.startswith(INSTALLING):
        return (_FIRST,) if item.get_closest_marker("unhurried") else (_LAST,)
    if name.startswith(DAYS):
        return (
            _LATE,
            group_of(name),
            "tomorrow" in item.fixturenames,  # Last, because it moves to the next day.
            "pair" in item.fixturenames,  # Late, because a pair adds bank statements.
            "anchored" in item.name,  # Late, because it needs a minute without a restart of the console.
            "test_compliance_worker" not in name,  # That file is first, because it restarts the console.
        )
    return (_LAST,) if name.startswith(SEEDS) else (_USUAL,)


def group_of(name):
    """Return the same text for tests that one worker must run: those of a file, or the days on one database."""
    file, _, test = name.partition("::")
    return DAYS + "postgresql" * ("postgresql" in test) if file.startswith(DAYS) else file


class GroupScheduling(LoadFileScheduling):
    _split_scope = staticmethod(group_of)
