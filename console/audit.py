"""This module serves the audit log with its filters and export, and the analysts' past decisions."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial

from starlette.responses import Response

from console import labels
from console.access.audit_log import Entry
from console.languages import N_
from console.limits import PAGE_ROWS
from console.web import paging
from console.web.context import RequestContext
from console.web.downloads import Cell
from console.web.routes import Pages
from console.web.templates import time_text
from kibubu_shared.admin.access.console_users import ANALYST, AUDITOR, COMPLIANCE, OPERATIONS

pages = Pages()
_DECISIONS = ("approved", "refused", "marked_fraud", "marked_honest", "changed_list")
_OUTCOMES = {name: label for name, label in labels.OUTCOMES.items() if name}
_TITLES = (
    N_("Number"), N_("Time"), N_("User"), N_("Role"), N_("Action"), N_("Subject"), N_("Details"), N_("Outcome"),
    N_("Page"),
)  # fmt: skip
_LINKED = ("accounts", "stories")  # the pages that everybody who reads the log may open
_DAYS, _EXPORT_PAGE_ROWS = 30, 5_000


def _form(ctx: RequestContext, entries: paging.Paged[Entry] | None = None, **period: object) -> Response:
    is_of_analysts = ctx.role == ANALYST
    return ctx.page(
        "audit/log.html", entries=entries, OUTCOMES=_OUTCOMES, is_of_analysts=is_of_analysts, link_of=_link_of,
        actions={name: labels.ACTIONS[name] for name in (_DECISIONS if is_of_analysts else labels.ACTIONS)},
        given={name: ctx.text(name) for name in ("person", "action", "outcome") if ctx.text(name)},
        **{"first": "", "last": ""} | period,
    )  # fmt: skip


def _link_of(ctx: RequestContext, subject: str) -> str:
    """Return the page of an entry's account or payment. A subject may be any path that somebody requested."""
    page, _, name = subject.removeprefix("/").partition("/")
    is_linked = page in _LINKED or (page == "payments" and ctx.role == ANALYST)
    return f"/{page}/{name}" if is_linked and name.isascii() and name.isalnum() else ""


@pages.get("/trail", (OPERATIONS, AUDITOR), back=_form)
@pages.get("/compliance/log", (COMPLIANCE,), back=_form)
@pages.get("/decisions", (ANALYST,), back=_form)
def _log(ctx: RequestContext) -> Response:
    """List the log's entries. Analysts see only the decisions of analysts, and compliance officers their own log."""
    log = ctx.parts.audit_log.of_compliance if ctx.role == COMPLIANCE else ctx.parts.audit_log
    clock, (first, last), here = ctx.currency.clock, ctx.period(ctx.today, days=_DAYS), ctx.request.url.path
    actions: Sequence[str] = _DECISIONS if ctx.role == ANALYST else ()
    if ctx.text("action"):
        actions = (ctx.choice("action", actions or labels.ACTIONS),)
    person, outcome = ctx.short("person").lower(), ctx.choice("outcome", ("", *_OUTCOMES))
    newest = partial(
        log.newest, person=person, actions=actions, from_ns=clock.start_ns(first),
        to_ns=clock.end_ns(last), outcome=outcome, role=ANALYST if ctx.role == ANALYST else "",
    )  # fmt: skip
    filters = ", ".join(filter(None, (f"{first} / {last}", person, ctx.text("action"), outcome)))
    if ctx.text("as"):
        heading = f"{ctx.say(N_('Audit log'))}: {filters}"
        return ctx.export(f"audit-log-{first}-{last}", heading, _TITLES, _exported(ctx, newest), here, filters)
    entries = newest(before=paging.position(ctx, "before"), count=PAGE_ROWS + 1)
    ctx.record("searched", here, filters)
    return _form(ctx, paging.by_key(entries, lambda entry: entry["number"], "before"), first=first, last=last)


def _exported(ctx: RequestContext, newest: Callable[..., Sequence[Entry]]) -> Iterator[list[Cell]]:
    before = 0
    while entries := newest(before=before, count=_EXPORT_PAGE_ROWS):
        for one in entries:
            yield [
                one["number"], time_text(one["time_ns"], ctx.currency.letters), one["person"],
                ctx.say(labels.ROLES[one["role"]]), ctx.say(labels.ACTIONS[one["action"]]),
                ctx.say(labels.subject(one["subject"])), one["detail"], ctx.say(labels.OUTCOMES[one["outcome"]]),
                one["subject"],
            ]  # fmt: skip
        before = entries[-1]["number"]
