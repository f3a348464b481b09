"""This module serves the pages that review, approve and pay a batch of bulk payments."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from kibubu.bulk.v1 import bulk_pb2
from starlette.responses import Response

from console.errors import RefusedError, not_found, refused_by_ledger
from console.finance.setting_pages import allowances_minor
from console.jobs import Job
from console.languages import N_
from console.web import paging
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell
from console.web.routes import Pages
from kibubu_client.currencies import currency_of
from kibubu_shared.admin import batches
from kibubu_shared.admin.access.console_users import FINANCE, OPERATIONS
from kibubu_shared.admin.batches import BatchPreview, Payee, payer_of, review_of
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.money import money

pages = Pages()
_ROLES = (FINANCE, OPERATIONS)
_REVIEW_KEPT_S = 120.0
_TITLES = (N_("Row"), N_("Phone"), N_("Name"), N_("Reference"), N_("Amount"), N_("State"), N_("Receipt"))
STATES = {
    bulk_pb2.BATCH_STATE_SUBMITTED: (N_("Pending approval"), "wait"),
    bulk_pb2.BATCH_STATE_APPROVED: (N_("Approved"), "good"),
    bulk_pb2.BATCH_STATE_REJECTED: (N_("Rejected"), "bad"),
}
CHANGES = {
    "new": N_("New"), "no longer paid": N_("Removed from batch"), "another owner": N_("Owner changed"),
    "another amount": N_("Amount changed"),
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class BatchOverview:
    review: BatchPreview
    repeats: list[bulk_pb2.Repeat]
    tally: batches.BatchProgress
    fees_minor: int
    unpayable: list[bulk_pb2.RowOutcome]
    largest: list[bulk_pb2.RowOutcome]
    changed: list[Payee]


@pages.get("/bulk", _ROLES)
def listed(ctx: RequestContext) -> Response:
    newest = sorted(batches.all_batches(ctx.caller), key=lambda one: -one.submit_time_ns)
    return ctx.page("operations/bulk.html", batches=paging.by_offset(ctx, newest), STATES=STATES)


def _batch(ctx: RequestContext) -> bulk_pb2.Batch:
    answer = ctx.ask(bulk_pb2.GetBatchRequest(batch_id=ctx.in_path("batch")))
    if answer.status != bulk_pb2.BULK_STATUS_OK:
        raise not_found()
    batch: bulk_pb2.Batch = answer.batch
    return batch


def _overview_of(batch: bulk_pb2.Batch, caller: Caller, job: Job) -> BatchOverview:
    review, tally = review_of(caller, batch), batches.BatchProgress()
    for one in review.rows:
        tally.add(one)
    fees_minor = tally.fees_minor + sum(one.prospect.fee_minor for one in review.due)
    largest = sorted(review.rows, key=lambda one: -one.row.amount_minor)
    changed = [one for one in review.people if one.change in CHANGES]
    return BatchOverview(
        review, batches.repeats_of(caller, batch.batch_id), tally, fees_minor, review.unpayable(), largest, changed
    )


@pages.get("/bulk/{batch}", _ROLES)
def _review(ctx: RequestContext) -> Response:
    batch = _batch(ctx)
    paying, currency = ctx.parts.jobs.snapshot(f"pay {batch.batch_id}"), currency_of(batch.currency)
    job = paying
    if paying is None or not paying.is_running:  # review again after each payment run and after the decision
        key = f"review {batch.batch_id} {batch.state} {paying.began_s if paying else 0}"
        job = ctx.start_job(key, partial(_overview_of, batch), fresh_s=_REVIEW_KEPT_S + batch.rows / 100).snapshot()
    seen = job.result if job is not None and isinstance(job.result, BatchOverview) else None
    if seen is not None and ctx.text("as"):
        return ctx.export(batch.batch_id, batch.batch_id, _TITLES, _exported(seen), f"/bulk/{batch.batch_id}", "")
    waits, is_own = batch.state == bulk_pb2.BATCH_STATE_SUBMITTED, batch.maker == ctx.login.name
    if not ctx.is_view_recorded:
        ctx.record("looked", f"/bulk/{batch.batch_id}", batch.batch_id)
    return ctx.page(
        "operations/batch.html", batch=batch, job=job, seen=seen, paying=paying, waits=waits, is_own=is_own,
        bulk=batches, payer=payer_of(ctx.caller, batch), state=STATES[batch.state], CHANGES=CHANGES,
        by_offset=paging.by_offset, is_approved=batch.state == bulk_pb2.BATCH_STATE_APPROVED,
        may_decide=waits and (not is_own or allowances_minor(ctx, currency)["bulk"] >= batch.total_minor),
    )  # fmt: skip


def _exported(seen: BatchOverview) -> Iterator[list[Cell]]:
    currency = currency_of(seen.review.batch.currency)
    for one in seen.review.rows:
        row, name, status = one.row, batches.name_of(one), batches.status_of(one)
        yield [row.row, row.payee, name, row.reference, Amount(row.amount_minor, currency), status, one.outcome.receipt]


@pages.post("/bulk/{batch}", _ROLES, back=_review)
def _decide(ctx: RequestContext) -> Response:
    batch, approve = _batch(ctx), ctx.text("decision") == "approve"
    if not approve:
        ctx.require_reason()
    request = bulk_pb2.DecideBatchRequest(
        batch_id=batch.batch_id, approve=approve, digest=ctx.text("digest"), refuse_repeats=not ctx.text("again")
    )
    status = ctx.ask(request).status
    if status == bulk_pb2.BULK_STATUS_ROWS_REPEAT_ANOTHER_BATCH:
        raise RefusedError(
            N_("Some recipients would be paid twice. Reject this batch, or tick the box to pay them again."),
            field="again",
        )
    if status != bulk_pb2.BULK_STATUS_OK:
        raise refused_by_ledger(batches.SENTENCES.get(status, str(status)))
    here = f"/bulk/{batch.batch_id}"
    ctx.record("approved" if approve else "refused", here, f"{_described(batch)}; {ctx.reason}".rstrip("; "))
    return _start_paying(ctx) if approve else ctx.done(here, N_("The request was rejected."))


@pages.post("/bulk/{batch}/pay", _ROLES, back=_review)
def _start_paying(ctx: RequestContext) -> Response:
    batch = _batch(ctx)

    def paid(tally: batches.BatchProgress) -> str:
        return f"{money(batch.currency, tally.paid_minor)} in all, {tally.paid} of {batch.rows} rows"

    here = f"/bulk/{batch.batch_id}"
    ctx.start_recorded_job(f"pay {batch.batch_id}", partial(_pay, batch), "paid", here, _described(batch), paid)
    return ctx.done(here)


def _described(batch: bulk_pb2.Batch) -> str:
    return f"{money(batch.currency, batch.total_minor)} from {batch.payer}, {batch.rows} rows"


def _pay(batch: bulk_pb2.Batch, caller: Caller, job: Job) -> batches.BatchProgress:
    def note(tally: batches.BatchProgress) -> None:
        job.done = tally.rows

    job.total = batch.rows
    return batches.run(caller, batch, note, batches.submitted_again(caller, batch))
