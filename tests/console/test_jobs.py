import threading
from contextlib import nullcontext

import pytest
from kibubu.staff.v1.staff_pb2 import PayInterestResponse

from console import jobs as module
from console import jobs as shared_jobs
from console.errors import RefusedError
from console.jobs import Jobs
from console.languages import say
from console.limits import JOBS_MAX, JOBS_RUNNING_MAX
from kibubu_client.errors import KibubuError
from kibubu_client.reasons import METADATA, REASON_KEY, reason


@pytest.fixture
def jobs(monkeypatch, records):
    monkeypatch.setattr(module, "JOB_WAIT_S", 0)
    yield (made := Jobs(records))
    for job in made._jobs.values():
        job.ended.wait()


@pytest.fixture
def gate(jobs):
    yield (made := threading.Event())
    made.set()


def ended(jobs, key, work=lambda caller, job: 7, **options):
    job = jobs.start(key, nullcontext, work, **options)
    job.ended.wait()
    return job


def test_a_job_has_its_own_caller_which_is_closed_at_its_end(jobs):
    lock = threading.Lock()
    job = jobs.start("a", lambda: lock, lambda caller, job: caller.locked())
    job.ended.wait()
    assert (job.result, job.problem, job.is_running, lock.locked()) == (True, "", False, False)


def test_a_page_sees_a_job_either_running_or_with_its_result(jobs, gate):
    job = jobs.start("a", nullcontext, lambda *_: gate.wait())
    before = jobs.snapshot("a")
    gate.set()
    job.ended.wait()
    assert [(one.is_running, one.result) for one in (before, jobs.snapshot("a"))] == [(True, None), (False, True)]


def test_what_runs_is_not_begun_again_even_if_it_is_to_be_forgotten(jobs, gate):
    job = jobs.start("a", nullcontext, lambda *_: gate.wait())
    jobs.forget("a")
    assert jobs.start("a", nullcontext, lambda *_: 7) is job
    gate.set()
    job.ended.wait()
    jobs.forget("a")
    assert jobs.find("a") is None


def test_a_result_is_used_while_it_is_fresh(jobs):
    job = ended(jobs, "a")
    assert ended(jobs, "a", fresh_s=1e9) is job
    assert ended(jobs, "a") is not job


@pytest.mark.parametrize(
    ("error", "told"),
    [
        (RefusedError("At most {count}.", count=3), "At most 3."), (KibubuError("no leader"), "no leader"),
        (KibubuError(), "KibubuError"),
        (
            KeyError("secret"),
            "The task failed with an internal error and may be partly done. Check the result before you try again. "
            "The console's log has the details.",
        ),
    ],
)  # fmt: skip
def test_a_failure_is_told_and_never_fresh(jobs, error, told):
    def fail(caller, job):
        raise error

    assert say("en", ended(jobs, "a", fail).problem) == told
    assert ended(jobs, "a", fresh_s=1e9).result == 7


def test_the_most_that_run_and_one_more(jobs, gate):
    running = [jobs.start(str(at), nullcontext, lambda *_: gate.wait()) for at in range(JOBS_RUNNING_MAX)]
    with pytest.raises(RefusedError, match="busy"):
        ended(jobs, "more")
    gate.set()
    running[0].ended.wait()
    assert ended(jobs, "more").result == 7


def test_one_more_than_are_kept_takes_the_place_of_the_oldest_that_has_ended(jobs, gate):
    jobs.start("runs", nullcontext, lambda *_: gate.wait())
    for at in range(1, JOBS_MAX):
        ended(jobs, str(at), fresh_s=1)
    assert jobs.find("1") is not None
    ended(jobs, "more", fresh_s=1)
    assert [jobs.find(key) is not None for key in ("runs", "1", "2", "more")] == [True, False, True, True]


def test_a_result_stays_where_the_next_job_cannot_connect(jobs):
    def refuse():
        raise OSError

    job = ended(jobs, "a")
    with pytest.raises(OSError):  # noqa: PT011
        jobs.start("a", refuse, lambda *_: 8)
    assert jobs.find("a") is job


def test_a_job_keeps_the_reason_of_the_form_that_started_it(jobs):
    with reason("Salaries of June"):
        job = ended(jobs, "a", lambda caller, job: METADATA.get())
    assert job.result == ((REASON_KEY, b"Salaries of June"),)


def test_another_console_shows_a_running_job_and_does_not_start_it_again(jobs, records, gate, monkeypatch):
    def work(caller, job):
        job.done, job.total = 1, 3
        gate.wait()
        return PayInterestResponse(paid_minor=5, refused={7: "frozen"})

    monkeypatch.setattr(module, "JOB_REPORT_S", 0.01)
    job, other = jobs.start("a", nullcontext, work), Jobs(records)
    while other.start("a", nullcontext, lambda *_: pytest.fail("it ran twice")).total != 3:
        assert other.find("a").is_running
    gate.set()
    job.ended.wait()
    seen = other.find("a")
    assert (seen.is_running, seen.result, seen.began_s) == (False, job.result, job.began_s)


def test_another_console_shows_a_failure_and_its_own_later_run_replaces_it(jobs, records):
    def fail(caller, job):
        raise RefusedError("At most {count}.", count=3)

    ended(jobs, "a", fail)
    other = Jobs(records)
    assert say("en", other.find("a").problem) == "At most 3."
    ended(other, "a")
    assert (jobs.find("a").problem, jobs.find("a").result) == ("", True)


def test_the_job_of_a_silent_console_is_interrupted_and_can_be_started_again(jobs, records, gate, monkeypatch):
    stalled, other = jobs.start("a", nullcontext, lambda *_: gate.wait() and PayInterestResponse()), Jobs(records)
    with monkeypatch.context() as changed:
        changed.setattr(shared_jobs, "JOB_SILENCE_S", -60)
        assert "interrupted" in say("en", other.find("a").problem)
        ended(other, "a", lambda *_: PayInterestResponse(paid_minor=2))
    gate.set()
    stalled.ended.wait()
    assert jobs.find("a").result.paid_minor == 2
