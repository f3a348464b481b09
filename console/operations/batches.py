"""Batches of bulk payments: the review for the second person, the decision, and the paying."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from kibubu.bulk.v1 import bulk_pb2
from kibubu.bulk.v1.bulk_pb2_grpc import BulkServiceStub
from starlette.responses import Response

from cluster.calls import Caller
from cluster.money import currency_named
from cluster.operations import bulk
from cluster.operations.bulk_review import Person, Review, payer_of, review_of
from cluster.setup.people import FINANCE, OPERATIONS
from console.approvals.allowances import allowances_minor
from console.care.search import currencies_in_use
from console.jobs import Job
from console.limits import LONG_LIST_MAX
from console.web.languages import N_
from console.web.refusals import RefusedError, not_found, refused_by_ledger
from console.web.routes import Pages
from console.web.sheets import Amount, Cell, Sheet, download
from console.web.visit import Visit

pages = Pages()
_ROLES = (FINANCE, OPERATIONS)
_REVIEW_KEPT_S = 120.0
STATES = {
    bulk_pb2.BATCH_STATE_SUBMITTED: (N_("Waits"), "wait"),
    bulk_pb2.BATCH_STATE_APPROVED: (N_("Approved"), "good"),
    bulk_pb2.BATCH_STATE_REJECTED: (N_("Refused"), "bad"),
}
CHANGES = {
    "new": N_("New"), "no longer paid": N_("No longer paid"), "another owner": N_("Another owner"),
    "another amount": N_("Another amount"),
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class Seen:
    review: Review
    repeats: list[bulk_pb2.Repeat]
    tally: bulk.Tally
    fees_minor: int
    hindered: list[bulk_pb2.RowOutcome]
    largest: list[bulk_pb2.RowOutcome]
    changed: list[Person]


@pages.get("/bulk", _ROLES)
def listed(visit: Visit) -> Response:
    newest = sorted(bulk.all_batches(visit.caller), key=lambda one: -one.submit_time_ns)[:LONG_LIST_MAX]
    return visit.page("operations/bulk.html", batches=newest, STATES=STATES, currencies=currencies_in_use(visit))


def _batch(visit: Visit) -> bulk_pb2.Batch:
    answer = visit.ask(BulkServiceStub, "GetBatch", bulk_pb2.GetBatchRequest(batch_id=visit.in_path("batch")))
    if answer.status != bulk_pb2.BULK_STATUS_OK:
        raise not_found()
    batch: bulk_pb2.Batch = answer.batch
    return batch


def _look_through(batch: bulk_pb2.Batch, caller: Caller, job: Job) -> Seen:
    review, tally = review_of(caller, batch), bulk.Tally()
    for one in review.rows:
        tally.add(one)
    fees_minor = tally.fees_minor + sum(one.prospect.fee_minor for one in review.due)
    largest = sorted(review.rows, key=lambda one: -one.row.amount_minor)[:LONG_LIST_MAX]
    changed = [one for one in review.people if one.change in CHANGES][:LONG_LIST_MAX]
    return Seen(review, bulk.repeats_of(caller, batch.batch_id), tally, fees_minor, review.hindered(), largest, changed)


@pages.get("/bulk/{batch}", _ROLES)
def _review(visit: Visit) -> Response:
    batch = _batch(visit)
    paying, currency = visit.parts.jobs.find(f"pay {batch.batch_id}"), currency_named(batch.currency)
    job = paying
    if paying is None or not paying.is_running:  # a look after each paying, and after the decision
        key = f"review {batch.batch_id} {batch.state} {paying.began_s if paying else 0}"
        job = visit.start_job(key, partial(_look_through, batch), fresh_s=_REVIEW_KEPT_S + batch.rows / 100)
    seen = job.result if job is not None and isinstance(job.result, Seen) else None
    if seen is not None and visit.text("as"):
        return _download(visit, seen)
    waits, is_own = batch.state == bulk_pb2.BATCH_STATE_SUBMITTED, batch.maker == visit.login.name
    if not visit.is_refresh:
        visit.record("looked", f"/bulk/{batch.batch_id}", batch.batch_id)
    return visit.page(
        "operations/batch.html", batch=batch, job=job, seen=seen, paying=paying, waits=waits, is_own=is_own, bulk=bulk,
        payer=payer_of(visit.caller, batch), state=STATES[batch.state], CHANGES=CHANGES,
        is_approved=batch.state == bulk_pb2.BATCH_STATE_APPROVED,
        may_decide=waits and (not is_own or allowances_minor(visit, currency)["bulk"] >= batch.total_minor),
    )  # fmt: skip


def _download(visit: Visit, seen: Seen) -> Response:
    batch = seen.review.batch
    currency = currency_named(batch.currency)
    rows: list[list[Cell]] = [
        [
            one.row.row,
            one.row.payee,
            bulk.name_of(one),
            one.row.reference,
            Amount(one.row.amount_minor, currency),
            bulk.status_of(one),
            one.outcome.receipt,
        ]
        for one in seen.review.rows
    ]
    titles = (N_("Row"), N_("Phone"), N_("Name"), N_("Reference"), N_("Amount"), N_("State"), N_("Receipt"))
    visit.record("downloaded", f"/bulk/{batch.batch_id}")
    return download(Sheet(batch.batch_id, batch.batch_id, [*map(visit.say, titles)], rows), visit.text("as"))


@pages.post("/bulk/{batch}", _ROLES, back=_review)
def _decide(visit: Visit) -> Response:
    batch, approve = _batch(visit), visit.text("decision") == "approve"
    request = bulk_pb2.DecideBatchRequest(
        batch_id=batch.batch_id, approve=approve, digest=visit.text("digest"), refuse_repeats=not visit.text("again")
    )
    status = visit.ask(BulkServiceStub, "DecideBatch", request).status
    if status == bulk_pb2.BULK_STATUS_ROWS_REPEAT_ANOTHER_BATCH:
        raise RefusedError(
            N_("People would be paid twice. Refuse this batch, or tick that it is meant."), field="again"
        )
    if status != bulk_pb2.BULK_STATUS_OK:
        raise refused_by_ledger(bulk.SENTENCES.get(status, str(status)))
    visit.record("approved" if approve else "refused", f"/bulk/{batch.batch_id}")
    return _go_on(visit) if approve else visit.done(f"/bulk/{batch.batch_id}", N_("It is refused."))


@pages.post("/bulk/{batch}/pay", _ROLES, back=_review)
def _go_on(visit: Visit) -> Response:
    batch = _batch(visit)
    visit.record("paid", f"/bulk/{batch.batch_id}")
    visit.start_job(f"pay {batch.batch_id}", partial(_pay, batch))
    return visit.done(f"/bulk/{batch.batch_id}")


def _pay(batch: bulk_pb2.Batch, caller: Caller, job: Job) -> bulk.Tally:
    def note(tally: bulk.Tally) -> None:
        job.done = tally.rows

    job.total = batch.rows
    return bulk.run(caller, batch, note, bulk.submitted_again(caller, batch))
