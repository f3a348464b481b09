"""Work that is done once for each local day."""

from kibubu_client.country_clock import HOME
from node.service.daily_run import DailyRun
from node.service.rpc.errors import UnknownOutcomeError
from node.service.supervision import Jobs
from tests.service.leader import Leader


async def test_each_day_is_done_in_order_after_its_midnight_and_a_failed_one_is_repeated(node):
    leader, done, failures = Leader(node), [], [UnknownOutcomeError("lost")]
    today = HOME.day_number(leader.now_ns)

    async def work(currency: str, day: int) -> None:
        assert node.store.last_timestamp_ns >= HOME.day_start_ns(day + 1)
        done.append(day - today)
        if day == today + 2 and failures:
            raise failures.pop()

    async def look_at(time_ns: int) -> list[int]:
        leader.now_ns = time_ns
        await DailyRun("test", leader.view, leader.admission, lambda: ["KES"], work).poll()
        return done

    assert await look_at(leader.now_ns) == []
    assert await look_at(HOME.day_start_ns(today + 1) - 10**9) == []
    assert await look_at(HOME.day_start_ns(today + 1)) == [0]
    assert await look_at(HOME.day_start_ns(today + 4)) == [0, 1, 2]
    node.is_leader = False
    assert await look_at(leader.now_ns) == [0, 1, 2]
    node.is_leader = True
    assert await look_at(leader.now_ns) == [0, 1, 2, 2, 3]
    for day in (3, 5):  # The metric names the failed run until a look finds it finished.
        due = {one.name: one for one in leader.view.cached(Jobs).collect()}["kibubu_job_due_timestamp_seconds"]
        assert [one.value for one in due.samples] == [HOME.day_start_ns(today + day) / 1e9]
        await look_at(leader.now_ns)
