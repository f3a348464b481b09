"""This module validates an uploaded file of bulk payments, and shows its errors and payments before it is signed."""

from __future__ import annotations

import io
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial

from kibubu.bulk.v1 import bulk_pb2
from kibubu.config.v1 import config_pb2
from kibubu.ledger.v1 import ledger_pb2
from starlette.responses import Response

from console.errors import RefusedError
from console.finance.floats import outlet_in_form
from console.jobs import Job
from console.languages import N_
from console.limits import LEDGER_DEADLINE_S, UPLOAD_KEPT_S
from console.operations import batches
from console.pending_uploads import PendingUpload
from console.web.context import RequestContext, saved_as, upload_as_file
from console.web.downloads import attachment
from console.web.guards import Upload
from console.web.paging import by_offset
from console.web.routes import Pages
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.access.console_users import FINANCE, OPERATIONS
from kibubu_shared.admin.batches import Submission
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.tables.columns import PHONE
from kibubu_shared.admin.tables.salaries import AMOUNT, CORRECTS, read_salaries
from kibubu_shared.tables.table import Line, ReadOptions

pages = Pages()
_ROLES = (FINANCE, OPERATIONS)
_LOOKUPS_MAX = 1_000


@dataclass(frozen=True, slots=True)
class Draft:
    submission: Submission
    file_name: str
    payer: ledger_pb2.Account
    rows: list[tuple[Line, bulk_pb2.Row, str, int]]  # the valid rows, with the payee's name and the fee

    @property
    def total_minor(self) -> int:
        return sum(row.amount_minor for _, row, _, _ in self.rows)

    @property
    def fees_minor(self) -> int:
        return sum(fee_minor for *_, fee_minor in self.rows)


@pages.post("/bulk", _ROLES, back=batches.listed, takes_file=True)
def _upload(ctx: RequestContext) -> Response:
    kind = "paybill" if ctx.text("kind") == "paybill" else "till"
    upload, payer, letters = ctx.file(), outlet_in_form(ctx, kind), ctx.currency.letters
    batch_id = f"{ctx.today:%Y%m%d}-{ctx.request_id[-5:].hex()}"
    form = {
        "payer": f"{kind}:{ctx.text('number').replace(' ', '')}", "payer_account": payer.SerializeToString().hex(),
        "currency": letters, "decimal_mark": saved_as(ctx).decimal_mark, "doubles": ctx.text("doubles"),
    }  # fmt: skip
    ctx.parts.uploads.keep(ctx.login.name, _key(ctx, batch_id), PendingUpload(upload.name, upload.content, form))
    ctx.record("uploaded", f"/bulk/{batch_id}", upload.name[:200])
    return ctx.done(f"/bulk/uploads/{batch_id}")


def _key(ctx: RequestContext, batch_id: str) -> str:
    return f"upload {ctx.login.name} {batch_id}"


def _read(batch_id: str, upload: PendingUpload, caller: Caller, job: Job) -> Draft:
    form, letters = upload.form, upload.form["currency"]
    with upload_as_file(Upload(upload.name, upload.content)) as path:
        options = ReadOptions(decimal_mark=form["decimal_mark"])
        salaries = read_salaries(path, letters, options, allow_duplicates=bool(form["doubles"]))
    submission = Submission(caller, batch_id, form["payer"], letters, salaries)
    submission.validate()
    good, rows = salaries.good(), []
    fees_minor = _fees_minor(caller, sorted({row.amount_minor for _, row in good}), letters)
    job.total = len(good)
    for (line, row), account in zip(good, _accounts(caller, [row for _, row in good], letters, job), strict=True):
        if not account.account_number:
            salaries.table.refuse(line, PHONE, f"{row.payee} has no account in {letters}")
        elif fees_minor[row.amount_minor] < 0:
            salaries.table.refuse(line, AMOUNT, "the tariff has no fee for this amount")
        else:
            rows.append((line, row, account.name, fees_minor[row.amount_minor]))
    return Draft(submission, upload.name, ledger_pb2.Account.FromString(bytes.fromhex(form["payer_account"])), rows)


def _fees_minor(caller: Caller, amounts_minor: Sequence[int], letters: str) -> dict[int, int]:
    """Return the fee of each amount with its taxes, or -1 if the tariff has no price for the amount."""
    fees_minor: list[int] = []
    for at in range(0, len(amounts_minor), _LOOKUPS_MAX):
        some = amounts_minor[at : at + _LOOKUPS_MAX]
        request = config_pb2.QuoteTariffRequest(kind="bulk_payout", currency=letters, amounts_minor=some)
        fees_minor += ask_leader(caller, request).payer_fees_minor or _flat_fees_minor(caller, some, letters)
    return dict(zip(amounts_minor, fees_minor, strict=True))


def _flat_fees_minor(caller: Caller, amounts_minor: Sequence[int], letters: str) -> list[int]:
    """Read the fees from the bands, for a leader of release 0.3.0. It quotes no lists, and has only fixed fees."""
    tables = ask_leader(caller, config_pb2.GetTariffRequest(currency=letters)).tables
    bands = [band for one in tables if one.kind == "bulk_payout" and not one.is_commission for band in one.bands]
    return [next((one.payer_fee_minor for one in bands if minor <= one.upto_minor), -1) for minor in amounts_minor]


def _accounts(caller: Caller, rows: Sequence[bulk_pb2.Row], letters: str, job: Job) -> list[ledger_pb2.Account]:
    found, ledger = [], currency_of(letters).number
    for at in range(0, len(rows), _LOOKUPS_MAX):
        some = rows[at : at + _LOOKUPS_MAX]
        handles = [ledger_pb2.Handle(key="msisdn", value=row.payee, ledger=ledger) for row in some]
        found += ask_leader(caller, ledger_pb2.LookupAccountsRequest(handles=handles)).accounts
        job.done = len(found)
    return found


def _job(ctx: RequestContext) -> Job:
    """Return the job that reads the stored file. Each console reads the file for itself."""
    key = _key(ctx, batch_id := ctx.in_path("batch"))
    if (job := ctx.parts.jobs.find(key)) is not None:
        return job
    if (kept := ctx.parts.uploads.find(ctx.login.name, key)) is None:
        raise RefusedError(N_("This upload has expired. Upload the file again."), status=404)
    return ctx.start_job(key, partial(_read, batch_id, kept), fresh_s=UPLOAD_KEPT_S)


@pages.get("/bulk/uploads/{batch}", _ROLES)
def _draft(ctx: RequestContext) -> Response:
    job, batch_id = _job(ctx).snapshot(), ctx.in_path("batch")
    if job.result is not None and ctx.text("as"):
        table, text = job.result.submission.salaries.table, io.StringIO()
        table.write_errors(
            text, {CORRECTS: lambda line: table.text(line, CORRECTS)} if CORRECTS in table.places else {}
        )
        return attachment(text.getvalue().encode("utf-8-sig"), "text/csv", f"errors-{batch_id}.csv")
    signing = ctx.parts.jobs.snapshot(f"submit {batch_id}")
    if signing is not None and signing.result is not None:
        return ctx.done(f"/bulk/{batch_id}", N_("The request is pending approval."))
    return ctx.page("operations/upload.html", job=job, draft=job.result, signing=signing, by_offset=by_offset)


@pages.post("/bulk/uploads/{batch}", _ROLES, back=_draft)
def _sign(ctx: RequestContext) -> Response:
    job, batch_id = _job(ctx), ctx.in_path("batch")
    if not job.ended.wait(LEDGER_DEADLINE_S):  # another console showed the draft, and this one is still reading it
        raise RefusedError(N_("The console is still reading this file. Try again in a moment."), status=503)
    draft = job.result
    if draft is None or not draft.rows:
        raise RefusedError(N_("There is nothing to pay in this file."))
    if draft.submission.salaries.table.problems and not ctx.text("leave_out"):
        raise RefusedError(N_("Fix the file, or tick the box to skip the lines with errors."), field="leave_out")

    def work(caller: Caller, _: Job) -> object:
        return replace(draft.submission, caller=caller).submit()

    ctx.start_recorded_job(f"submit {batch_id}", work, "proposed", f"/bulk/{batch_id}", draft.file_name[:200])
    return ctx.done(f"/bulk/uploads/{batch_id}")
