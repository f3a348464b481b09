"""A stall must show. Time is virtual here: the stand-in answers in 2 ms, and stands still once."""

import asyncio

import pytest

from cluster.bench.load import CallLoad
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
    def run(*, still=(0, 0), per_second=0, gives_up=False):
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
            return runner.run(CallLoad(call, 8, per_second).run(3))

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
