"""This module defines a page's view of one request: the user, the language, the form, its upload and the responses.

An uploaded table is saved as a temporary file, because the table readers take a path.
"""

from __future__ import annotations

import hashlib
import hmac
import re
import tempfile
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import date, timedelta
from functools import partial
from pathlib import Path
from typing import Any

from kibubu.business.v1.common_pb2 import Credential
from starlette.requests import Request
from starlette.responses import HTMLResponse, RedirectResponse, Response

from console import languages
from console.access.audit_log import Outcome, usual_outcome
from console.access.logins import Login
from console.errors import RefusedError, not_found
from console.index import queries
from console.jobs import Job, Work
from console.languages import N_, Sentence
from console.limits import NOTE_BYTES_MAX
from console.state import AppState
from console.web import templates
from console.web.downloads import RowSource, Sheet, download
from console.web.guards import Upload
from kibubu_client.currencies import BY_NUMBER, CURRENCIES, Currency, currency_of
from kibubu_client.errors import UnknownOutcomeError
from kibubu_client.operator import current_operator
from kibubu_client.phones import normalised
from kibubu_shared.admin.access.console_users import secret_of
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.ids import new_id
from kibubu_shared.tables import values
from kibubu_shared.tables.table import ReadOptions

LANGUAGE_COOKIE = "kibubu_language"
_CONTROLS = re.compile("[\x00-\x1f\x7f-\x9f]")
_YEAR_MIN, _YEAR_MAX = 2000, 2200  # the ledger's times end in 2262


class ConfirmationRequiredError(Exception):
    """The user must confirm on this page before the action is carried out."""

    def __init__(self, page: Response) -> None:
        self.page = page


class RequestContext:
    def __init__(self, parts: AppState, request: Request) -> None:
        self.parts, self.request = parts, request
        self.form: dict[str, str] = {}
        self.upload: Upload | None = None
        self.found: Login | None = None  # the session, which may still lack its second factor
        self.problem, self.problem_field = "", ""
        self.language = languages.chosen(
            request.cookies.get(LANGUAGE_COOKIE, ""), request.headers.get("accept-language", "")
        )
        self.menu_counts: dict[str, int] = {}  # by the path of a menu item
        self.recorded: Outcome | None = None  # of the request's last entry in the audit log
        self.next_id = new_id().hex()  # the ID of the forms on the response page
        self.is_refresh = "x-refresh" in request.headers  # the script is refreshing a page that is already open

    @property
    def login(self) -> Login:
        assert self.found is not None
        return self.found

    @property
    def role(self) -> str:
        return self.found.role if self.found is not None and self.found.is_finished else ""

    @property
    def refresh_token(self) -> str:
        """The proof that this session has opened this URL, which a page gives to its script."""
        viewed = f"refresh {self.login.session} {self.request.url}".encode()
        return hmac.new(self.parts.records.secret, viewed, "sha256").hexdigest()

    @property
    def is_view_recorded(self) -> bool:
        """Whether this request refreshes a view that is already in the audit log. Anybody can send the bare header."""
        return hmac.compare_digest(self.request.headers.get("x-refresh", "").encode(), self.refresh_token.encode())

    def say(self, template: str | Sentence, /, **fields: object) -> str:
        return languages.say(self.language, template, **fields)

    # --- the ledger ---------------------------------------------------------------------------------------------------

    @property
    def caller(self) -> Caller:
        return self.login.caller

    @property
    def credential(self) -> Credential:
        """The API key of a business user."""
        return Credential(key_id=self.login.member.person.key_id, secret=secret_of(self.login.key))

    def ask(self, request: Any) -> Any:
        """Send the request to the leader, through the RPC that it is named after."""
        return ask_leader(self.caller, request)

    def ask_existing(self, request: Any) -> Any:
        """Send a lookup to the leader, and answer with 404 if it finds nothing."""
        if not (answer := self.ask(request)).found:
            raise not_found()
        return answer

    def start_job(self, key: str, work: Work, *, fresh_s: float = 0.0) -> Job:
        return self.parts.jobs.start(key, self.login.connect, work, fresh_s=fresh_s)

    def start_recorded_job(
        self, key: str, work: Work, action: str, subject: str, detail: str, result: Callable[[Any], str] = lambda _: ""
    ) -> Job:
        """Start a job. The audit log gets a pending entry now, and one with the outcome when the job ends.

        `result` describes what the job returned.
        """
        add = partial(self.parts.audit_log.add, self.login.name, self.login.role, action, subject)

        def recorded(caller: Caller, job: Job) -> Any:
            try:
                returned = work(caller, job)
            except Exception as error:
                outcome = Outcome.UNKNOWN if isinstance(error, UnknownOutcomeError) else Outcome.FAILED
                add(f"{detail}: {error}"[:NOTE_BYTES_MAX], outcome)
                raise
            if usual_outcome(action) is Outcome.DONE:
                add(result(returned) or detail, Outcome.DONE)
            return returned

        self.record(action, subject, detail, Outcome.PENDING)
        return self.start_job(key, recorded)

    def record(
        self, action: str, subject: str = "", detail: str = "", outcome: Outcome | None = None, *,
        about: Iterable[int] = (),
    ) -> None:  # fmt: skip
        """Add an entry to the audit log once the outcome is known. `detail` says in words what was viewed or done.

        If it may name customers other than the subject, pass their accounts as `about`, so that an erasure finds it.
        """
        outcome = outcome or usual_outcome(action)
        self.parts.audit_log.add(self.login.name, self.login.role, action, subject, detail, outcome, about=about)
        self.recorded = outcome

    # --- form fields: each method raises RefusedError for invalid input -----------------------------------------------

    def text(self, name: str) -> str:
        """Return a field of the form, or else of the query string."""
        return values.cleaned(self.form.get(name, self.request.query_params.get(name, "")))

    def needed(self, name: str, bytes_max: int = NOTE_BYTES_MAX) -> str:
        if not self.text(name):
            raise RefusedError(N_("This field is required."), field=name)
        return self.short(name, bytes_max)

    def short(self, name: str, bytes_max: int = NOTE_BYTES_MAX) -> str:
        if len(self.text(name).encode()) > bytes_max:
            raise RefusedError(N_("This text is too long. The limit is {count} bytes."), field=name, count=bytes_max)
        return self.text(name)

    @property
    def reason(self) -> str:
        """The reason or comment that the user entered. It is written to the audit log with the form's change."""
        names = (name for name in self.form if name.endswith(("reason", "comment")) and self.text(name))
        name = next(names, None)
        return " ".join(_CONTROLS.sub(" ", self.short(name)).split()) if name is not None else ""

    def require_reason(self) -> None:
        """Refuse a rejection that does not tell the maker why."""
        if not self.reason:
            raise RefusedError(N_("Give a reason for the rejection."), field="audit_reason")

    def choice(self, name: str, choices: Collection[str]) -> str:
        if self.text(name) not in choices:
            raise RefusedError(N_("Choose an option from the list."), field=name)
        return self.text(name)

    @property
    def currency(self) -> Currency:
        letters = self.text("currency")
        return currency_of(letters if letters in CURRENCIES else self._default_currency)

    @property
    def _default_currency(self) -> str:
        return self.parts.config.file.currency or current_operator().currency

    @property
    def currencies(self) -> list[str]:
        """The currencies that have accounts, the default first."""
        with self.parts.index.reading() as db:
            others = [BY_NUMBER[ledger].letters for ledger in queries.ledgers(db) if ledger in BY_NUMBER]
        return list(dict.fromkeys((self._default_currency, *others)))

    @property
    def today(self) -> date:
        return self.currency.clock.date_of(self.parts.time_ns())

    def amount_minor(self, name: str, currency: Currency, *, may_be_zero: bool = False) -> int:
        """Parse an amount. 1.000 is a thousand in French, and 1,000 in English.

        The other language's form is refused as ambiguous.
        """
        text = self.text(name) or ("0" if may_be_zero else "")
        try:
            amount_minor = values.amount_minor(text, currency.letters, "," if self.language == "fr" else ".")
        except ValueError:
            amount_minor = -1
        if amount_minor < (not may_be_zero):
            shown = N_("Enter an amount in {currency}, such as {example}.")
            example = "49.50" if currency.exponent else "500"
            raise RefusedError(shown, field=name, currency=currency.letters, example=example)
        return amount_minor

    def phone(self, letters: str) -> str:
        if not (phone := normalised(self.needed("phone"), letters)):
            raise RefusedError(N_("Enter a valid mobile number."), field="phone")
        return phone

    def day(self, name: str, default: date | None = None) -> date:
        if not self.text(name) and default is not None:
            return default
        try:
            day = values.day(self.text(name))
        except ValueError:
            day = date.min
        if not _YEAR_MIN <= day.year <= _YEAR_MAX:
            raise RefusedError(N_("Enter a date, such as 2027-01-31."), field=name)
        return day

    def period(self, today: date, *, days: int) -> tuple[date, date]:
        """Return the first and the last day in the fields `from` and `to`. By default it is this many days to today."""
        last = self.day("to", today)
        first = self.day("from", last - timedelta(days=days - 1))
        if first > last:
            raise RefusedError(N_("The first day must not be after the last day."), field="from")
        return first, last

    def number(self, name: str, *, low: int = 0, high: int = (1 << 32) - 1) -> int:
        try:
            return values.whole(self.text(name), low, high)
        except ValueError:
            raise RefusedError(
                N_("Enter a whole number from {low} to {high}."), field=name, low=low, high=high
            ) from None

    def file(self) -> Upload:
        if self.upload is None or not self.upload.name:
            raise RefusedError(N_("Choose a file."), field="file")
        return self.upload

    def in_path(self, name: str) -> str:
        return str(self.request.path_params[name])

    def number_in_path(self) -> int:
        text = self.in_path("number")
        if not (text.isascii() and text.isdecimal() and len(text) <= 10):
            raise not_found()
        return int(text)

    def id_in_path(self) -> bytes:
        if not (raw := _parsed_id(self.in_path("id"))):
            raise not_found()
        return raw

    @property
    def request_id(self) -> bytes:
        """The idempotency key, which is the same whenever this user sends this form again.

        It begins with a timestamp.
        """
        if not (raw := _parsed_id(self.form.get("id", ""))):
            raise RefusedError(N_("Invalid request. Reload the page and try again."))
        own = f"{self.login.name} {self.request.url.path}".encode()
        return raw[:6] + hashlib.blake2b(raw + own, digest_size=10).digest()

    # --- responses ----------------------------------------------------------------------------------------------------

    def page(self, template: str, /, **fields: object) -> Response:
        reader = None if self.is_refresh else self.found
        began = {"ctx": self, "notice": reader.notice if reader else None, "now_ns": time.time_ns()}
        html = templates.render(self.language, template, began | fields)
        if reader:  # only now, because a template may fail to read the index, and the notice may hold a one-time secret
            reader.notice = None
        return HTMLResponse(html)

    def done(self, url: str, template: str = "", /, *, secret: str = "", **fields: object) -> Response:
        """Redirect to a page, which shows the message once."""
        if template:
            self.login.notice = self.say(template, **fields), secret
        return RedirectResponse(url, 303)

    def proposed(self, proposal_id: str, detail: str, *, about: Iterable[int] = ()) -> Response:
        """Record that the user has requested an approval, and redirect to the proposal."""
        self.record("proposed", page := f"/proposals/{proposal_id}", detail, about=about)
        return self.done(page, N_("The request is pending approval."))

    def export(
        self, name: str, heading: str, titles: Iterable[str | Sentence], rows: RowSource, subject: str, detail: str
    ) -> Response:
        """Return a table in the format that the field `as` names, and record the download. Titles are translated."""
        response = download(Sheet(name, heading, [*map(self.say, titles)], rows), self.text("as"))
        self.record("downloaded", subject, detail)
        return response

    def confirm(
        self, title: str, facts: Sequence[tuple[str, str]], back: str, *, remark: str = "", asks_reason: bool = False
    ) -> None:
        """Return only if the user has confirmed exactly these facts. Otherwise raise ConfirmationRequiredError."""
        seen = hashlib.sha256(repr(facts).encode()).hexdigest()
        if self.form.get("seen") != seen:
            fields = {**self.form, "seen": seen}
            page = self.page(
                "confirm.html",
                title=title,
                facts=facts,
                fields=fields,
                back=back,
                remark=remark,
                asks_reason=asks_reason,
            )
            raise ConfirmationRequiredError(page)


def _parsed_id(text: str) -> bytes:
    """Return the 16 bytes of an ID in hexadecimal, or b"" for any other text."""
    try:
        return raw if len(raw := bytes.fromhex(text)) == 16 else b""
    except ValueError:
        return b""


@contextmanager
def upload_as_file(upload: Upload) -> Iterator[Path]:
    """Yield the upload as a temporary file.

    It keeps its name, which appears in messages and whose extension gives the format.
    """
    with tempfile.TemporaryDirectory(prefix="kibubu-") as folder:
        path = Path(folder) / (re.sub(r"[^0-9A-Za-z._-]", "_", upload.name)[-80:].lstrip(".") or "file")
        path.write_bytes(upload.content)
        yield path


def saved_as(ctx: RequestContext) -> ReadOptions:
    return ReadOptions(decimal_mark={"point": ".", "comma": ","}.get(ctx.text("decimal_mark"), ""), names_flags=False)
