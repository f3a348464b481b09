"""A stall must show. Time is virtual here: the stand-in answers in 2 ms, and stands still once."""

import asyncio

import pytest

from cluster.bench.load import CallLoad
from cluster.bench.measurement import run_for_reference, run_until_success
from kibubu_client import UnknownOutcomeError


class _VirtualLoop(asyncio.SelectorEventLoop):
    def __init__(self):
        super().__init__()
        self.now_s = 0.0
        self._selector.select = self._leap

    def _leap(self, timeout):
        self.now_s += timeout
        return []

    def time(self):
        return self.now_s


@pytest.fixture
def measured(monkeypatch):
    def run(*, still=(0, 0), per_second=0, gives_up=False, how=CallLoad.run):
        async def call(others):
            now_s = loop.time()
            is_still = still[0] <= now_s < still[1]
            await asyncio.sleep(still[1] - now_s if is_still else 0.002)
            if is_still and gives_up:
                raise UnknownOutcomeError("no answer")
            return 1

        with asyncio.Runner(loop_factory=_VirtualLoop) as runner, monkeypatch.context() as patch:
            loop = runner.get_loop()
            patch.setattr("time.perf_counter", loop.time)
            return runner.run(how(CallLoad(call, 8, per_second), 3))

    return run


def test_without_a_stall_the_timetable_is_kept(measured):
    tally = measured(per_second=1_000)
    assert tally.done == tally.latencies.total == pytest.approx(3_000, rel=0.1)
    assert tally.latencies.quantile_ms(0.99) < 5
    assert tally.silence_s < 0.05


@pytest.mark.parametrize("still", [(1, 1.5), (2.7, 3.2)], ids=["in the middle", "over the end"])
def test_a_stall_shows_in_p99_by_a_timetable_and_in_the_silence_always(measured, still):
    in_turn, by_timetable = measured(still=still), measured(still=still, per_second=1_000)
    assert in_turn.latencies.quantile_ms(0.99) < 3
    assert in_turn.latencies.quantile_ms(1) > 490
    assert by_timetable.latencies.quantile_ms(0.99) > 400
    assert (in_turn.silence_s, by_timetable.silence_s) == pytest.approx((0.5, 0.5), abs=0.05)


def test_what_is_answered_after_the_end_raises_no_rate(measured):
    tally = measured(still=(1, 4))
    assert tally.done == tally.latencies.total - 8 == pytest.approx(8 / 0.002, abs=8)


def test_a_call_that_times_out_counts_with_its_wait(measured):
    tally = measured(still=(1, 4), gives_up=True)
    assert tally.others == {"UnknownOutcomeError": 8}
    assert (tally.latencies.quantile_ms(1), tally.silence_s) == pytest.approx((3_000, 3), rel=0.01)


def test_a_run_with_a_success_is_not_extended(measured):
    seconds, tally = measured(still=(1, 4), how=run_until_success)
    assert (seconds, tally.done) == (3, measured(still=(1, 4)).done)


def test_a_stall_that_outlasts_a_run_extends_it_and_stays_in_its_figures(measured):
    seconds, tally = measured(still=(0, 4), gives_up=True, how=run_until_success)
    assert (seconds, tally.done) == pytest.approx((4 + 6, 6 * 8 / 0.002), rel=0.01)
    assert (tally.latencies.quantile_ms(1), tally.silence_s) == pytest.approx((4_000, 4), rel=0.01)
    assert tally.others == {"UnknownOutcomeError": 8}


def test_a_load_that_never_succeeds_is_given_up(measured):
    seconds, tally = measured(per_second=1e-12, how=run_until_success)
    assert (seconds, tally.done) == (3 + 6 + 12 + 24, 0)
    assert tally.silence_s >= 3 + 6 + 12


def test_a_reference_is_measured_again_after_such_a_stall(measured):
    seconds, tally = measured(still=(0, 4), how=run_for_reference)
    assert tally.done / seconds == pytest.approx(8 / 0.002, rel=0.01)
