"""This module serves the import of bank statements, and the preview in which a user describes a bank's table.

It stores each bank account's table layout, and the uploaded tables that await their preview.

A table skips the preview only if nothing about it is in doubt: its layout is the saved one or all of its titles are
known, and its balances add up.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from dataclasses import asdict, dataclass, field, replace
from typing import NamedTuple

import sqlalchemy as sa
from starlette.responses import Response

from console.database.columns import insert_new, upsert
from console.database.tables.bank import bank_layouts, bank_uploads
from console.errors import RefusedError
from console.finance import trust
from console.finance.bank import layout as roles
from console.finance.bank.accounts import BankAccounts
from console.finance.bank.files import read_statements
from console.finance.bank.layout import SIDE_WORDS_MAX, Grid, Layout, guess_layout, read_grid, side_word
from console.finance.bank.matches import Matches
from console.finance.bank.scope import Scope
from console.finance.bank.statement import Statement, account_form
from console.finance.bank.table import Given, TableReader
from console.languages import N_
from console.web.context import RequestContext, saved_as, upload_as_file
from console.web.guards import Upload
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import FINANCE
from kibubu_shared.tables import values
from kibubu_shared.tables.problems import TableError
from kibubu_shared.tables.table import ReadOptions

UPLOADS_MAX = 5  # for each person; a further upload replaces the oldest
UPLOAD_KEPT_NS = 24 * 3_600 * 10**9
pages = Pages()
_ROLES = (FINANCE,)
_NAME_CHARACTERS_MAX = 200
_COLUMN_ROLES = {
    roles.DATE: N_("Date"),
    roles.AMOUNT: N_("Amount"),
    roles.CREDIT: N_("Money in"),
    roles.DEBIT: N_("Money out"),
    roles.SIDE: N_("Says in or out"),
    roles.BALANCE: N_("Balance"),
    roles.REFERENCE: N_("Reference"),
    roles.DESCRIPTION: N_("Details"),
    roles.CURRENCY: N_("Currency"),
    roles.IGNORED: N_("Do not import"),
}
_ENCODINGS = {"cp1252": "Windows-1252", "cp1250": "Windows-1250", "mac-roman": "Mac OS Roman", "cp850": "DOS 850"}
_SIDES = {roles.CREDIT: 1, roles.DEBIT: -1}


class TableUpload(NamedTuple):
    id: bytes
    person: str
    time_ns: int
    currency: str
    bank_account: str
    file_name: str
    content: bytes


def _keep_upload(ctx: RequestContext, upload: TableUpload) -> None:
    """Store an upload, and delete expired ones. It outlives its import, so that the form can be sent again."""
    c = bank_uploads.c
    others = sa.select(c.id).where(c.person == upload.person, c.id != upload.id)
    is_replaced = (c.person == upload.person) & c.id.not_in(others.order_by(c.time_ns.desc()).limit(UPLOADS_MAX - 1))
    with ctx.parts.records.transaction("bank uploads") as db:
        db.execute(bank_uploads.delete().where(is_replaced | (c.time_ns < upload.time_ns - UPLOAD_KEPT_NS)))
        insert_new(db, bank_uploads, upload._asdict())


@dataclass
class _Preview:
    """The result of each step of reading a table, up to the step that failed."""

    upload: TableUpload
    options: ReadOptions
    grid: Grid | None = None
    layout: Layout = field(default_factory=lambda: Layout(()))
    is_certain: bool = False
    reader: TableReader | None = None
    statement: Statement | None = None
    problem: str = ""

    @property
    def fingerprint(self) -> str:
        """Identifies what the page shows, so that only a statement that the user has seen is imported."""
        return hashlib.sha256(repr(self.statement).encode()).hexdigest()

    @property
    def ignored_titles(self) -> list[str]:
        assert self.grid is not None
        ignored = [at for at in self.layout.places(roles.IGNORED) if self.grid.filled(at)]
        return [self.grid.title(at) or f"#{at + 1}" for at in ignored]


@pages.post("/trust/statement", _ROLES, back=trust.trust_page, takes_file=True)
def _upload(ctx: RequestContext) -> Response:
    """Import a statement file. A file with several currencies must be imported once for each."""
    file, letters = ctx.file(), ctx.currency.letters
    if (statements := read_statements(file.content)) is not None:
        own = [one for one in statements if one.currency == letters]
        if not own:
            raise RefusedError(N_("This statement is in {currency}."), field="file", currency=statements[0].currency)
        others = sorted({one.currency for one in statements} - {letters})
        return _imported(ctx, _store(ctx, own, file.name, file.content), others)
    if not (account := account_form(ctx.needed("bank_account", 64))):
        raise RefusedError(N_("This field is required."), field="bank_account")
    name = file.name[-_NAME_CHARACTERS_MAX:]
    upload = TableUpload(ctx.request_id, ctx.login.name, ctx.parts.time_ns(), letters, account, name, file.content)
    preview = _read(ctx, upload)
    if preview.is_certain and ctx.text("step") != "preview" and (response := _import(ctx, preview)):
        return response
    _keep_upload(ctx, upload)
    return _page(ctx, preview)


@pages.post("/trust/statement/{id}", _ROLES, back=trust.trust_page)
def _confirm(ctx: RequestContext) -> Response:
    own = bank_uploads.select().filter_by(id=ctx.id_in_path(), person=ctx.login.name, currency=ctx.currency.letters)
    is_fresh = bank_uploads.c.time_ns >= ctx.parts.time_ns() - UPLOAD_KEPT_NS
    if (row := ctx.parts.records.first(own.where(is_fresh))) is None:
        raise RefusedError(N_("This upload has expired. Choose the file again."), field="file")
    preview = _read(ctx, TableUpload(*row))
    if ctx.text("step") == "import" and preview.statement is not None:
        if ctx.text("seen") != preview.fingerprint:
            preview.problem = ctx.say(N_("Your changes have altered the preview. Check it, then import the file."))
        elif response := _import(ctx, preview):
            return response
    return _page(ctx, preview)


def _import(ctx: RequestContext, preview: _Preview) -> Response | None:
    """Import the table and save its layout, or return None if it has a problem."""
    upload, options = preview.upload, preview.options
    if preview.statement is None or preview.grid is None:
        return None
    try:
        message = _store(ctx, [preview.statement], upload.file_name, upload.content)
    except TableError as error:
        preview.problem = str(error)
        return None
    saved = {"signature": preview.grid.signature, "encoding": options.encoding, "sheet": options.sheet}
    with ctx.parts.records.transaction() as db:
        upsert(db, bank_layouts, _layout_key(upload) | saved | {"layout": asdict(preview.layout)})
    return _imported(ctx, message, preview.ignored_titles)


def _layout_key(upload: TableUpload) -> dict[str, str]:
    return {"currency": upload.currency, "bank_account": upload.bank_account}


def _store(ctx: RequestContext, statements: list[Statement], file_name: str, content: bytes) -> str:
    """Store a file and its statements in one transaction, match what is certain, and say so. Raises TableError.

    A repeat adds no lines, and finishes the matching if the console stopped before it.
    """
    scope = Scope.of(ctx)
    new = BankAccounts(scope).import_file(statements, file_name, content)
    return ctx.say(N_("New lines: {new}. Auto-matched: {matched}."), new=new, matched=Matches(scope).auto_match())


def _imported(ctx: RequestContext, message: str, left_out: list[str]) -> Response:
    if left_out:
        message += " " + ctx.say(N_("Not imported: {names}."), names=", ".join(left_out))
    return ctx.done(f"/trust?currency={ctx.currency.letters}", "{message}", message=message)


def _read(ctx: RequestContext, upload: TableUpload) -> _Preview:
    saved = ctx.parts.records.first(bank_layouts.select().filter_by(**_layout_key(upload)))
    encoding = ctx.text("encoding") if ctx.text("encoding") in _ENCODINGS else ""
    preview = _Preview(upload, replace(saved_as(ctx), encoding=encoding, sheet=ctx.text("sheet")))
    if saved and "encoding" not in ctx.form:
        preview.options = replace(preview.options, encoding=saved.encoding, sheet=saved.sheet)
    try:
        with upload_as_file(Upload(upload.file_name, upload.content)) as path:
            preview.grid = grid = read_grid(path, preview.options)
        if saved and saved.signature == grid.signature:
            proposed, preview.is_certain = Layout(**saved.layout | {"roles": tuple(saved.layout["roles"])}), True
        else:
            proposed, preview.is_certain = guess_layout(grid)
        preview.layout = _chosen_layout(ctx, grid, proposed)
        preview.reader = TableReader(grid, preview.layout, upload.currency)
        preview.layout = replace(preview.layout, date_order=preview.reader.date_order)
        preview.statement = preview.reader.statement(upload.bank_account, _given(ctx))
    except TableError as error:
        preview.problem = str(error)
    except RefusedError as error:
        preview.problem, ctx.problem_field = ctx.say(error.sentence), error.field
    return preview


def _role_field(grid: Grid, at: int) -> str:
    """The name includes the header's signature, so that choices for one sheet do not apply to another."""
    return f"column{at + 1}_{grid.signature[:8]}"


def _side_words(grid: Grid, layout: Layout) -> dict[str, str]:
    """Return the words in the column that says in or out, by the names of their fields."""
    words = {f"side_{side_word(text)}": text for at in layout.places(roles.SIDE) for text in grid.filled(at)}
    return dict(list(words.items())[:SIDE_WORDS_MAX])


def _chosen_layout(ctx: RequestContext, grid: Grid, proposed: Layout) -> Layout:
    """Return the proposed layout with the user's choices applied."""
    is_preview_form = _role_field(grid, 0) in ctx.form

    def chosen(name: str, choices: Collection[str], default: str) -> str:
        return ctx.text(name) if ctx.text(name) in choices else "" if is_preview_form else default

    layout = Layout(
        tuple(chosen(_role_field(grid, at), _COLUMN_ROLES, role) or role for at, role in enumerate(proposed.roles)),
        chosen("order", values.DATE_ORDERS, proposed.date_order),
        saved_as(ctx).decimal_mark or ("" if is_preview_form else proposed.decimal_mark),
        chosen("positive_means", _SIDES, proposed.positive_means),
    )
    words = _side_words(grid, layout).items()
    sides = {side_word(text): _SIDES[ctx.text(name)] for name, text in words if ctx.text(name) in _SIDES}
    return replace(layout, sides=proposed.sides | sides)


def _given(ctx: RequestContext) -> Given:
    def balance_minor(name: str) -> int | None:
        if not (text := ctx.text(name)):
            return None
        try:
            return values.signed_minor(text, ctx.currency.letters, "," if ctx.language == "fr" else ".")
        except ValueError:  # An invalid signed amount is invalid without its sign too, so this raises the usual error.
            return ctx.amount_minor(name, ctx.currency)

    first_day, last_day = (ctx.day(name) if ctx.text(name) else None for name in ("first_day", "last_day"))
    return Given(balance_minor("opening"), balance_minor("closing"), first_day, last_day)


def _page(ctx: RequestContext, preview: _Preview) -> Response:
    ctx.problem, grid = preview.problem, preview.grid
    known = {one.name: one for one in BankAccounts(Scope.of(ctx)).listed()}.get(preview.upload.bank_account)
    response = ctx.page(
        "finance/statement_preview.html", preview=preview, known=known, encodings=_ENCODINGS,
        column_roles={role: ctx.say(label) for role, label in _COLUMN_ROLES.items()},
        role_fields=[_role_field(grid, at) for at in range(grid.width)] if grid else [],
        side_words=_side_words(grid, preview.layout) if grid else {},
    )  # fmt: skip
    response.status_code = 400 if preview.problem else 200
    return response
