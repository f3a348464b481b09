"""This module checks every request before a page sees it, and defines the security headers of every response.

Each check raises RefusedError.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from urllib.parse import parse_qsl

from python_multipart.exceptions import FormParserError
from starlette.datastructures import UploadFile
from starlette.exceptions import HTTPException
from starlette.formparsers import MultiPartException
from starlette.requests import ClientDisconnect, Request
from starlette.types import Message

from console.errors import RefusedError
from console.languages import N_
from console.limits import FIELDS_MAX, FORM_BYTES_MAX, UPLOAD_BYTES_MAX

METHODS = ("GET", "POST")
RESPONSE_HEADERS = {
    "cache-control": "no-store",
    "content-security-policy": (
        "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src data:; "
        "form-action 'self'; frame-ancestors 'none'; base-uri 'none'"
    ),
    "x-content-type-options": "nosniff",
    "referrer-policy": "same-origin",
}


@dataclass(frozen=True, slots=True)
class Upload:
    name: str
    content: bytes


def admit(request: Request, host_names: Collection[str]) -> None:
    if request.headers.get("host", "") not in host_names:  # prevents DNS rebinding
        raise RefusedError(N_("The console is not configured for this host name."), status=421)
    if request.method not in METHODS:
        raise RefusedError("The method must be GET or POST.", status=405)
    # If the browser reports a form's origin, it must be this site.
    origin, site = request.headers.get("origin"), request.headers.get("sec-fetch-site")
    is_foreign = origin is not None and origin.partition("://")[2] != request.headers.get("host")
    if request.method == "POST" and (is_foreign or site not in (None, "same-origin", "none")):
        raise RefusedError(N_("This form was sent from another site. Nothing was changed."), status=403)


async def read_form(request: Request, *, takes_file: bool, file_scale: int = 1) -> tuple[dict[str, str], Upload | None]:
    has_file = takes_file and request.headers.get("content-type", "").startswith("multipart/")
    limited = _limited(request, file_scale * UPLOAD_BYTES_MAX if has_file else FORM_BYTES_MAX)
    try:
        if not has_file:
            body = (await limited.body()).decode()
            return dict(parse_qsl(body, keep_blank_values=True, max_num_fields=FIELDS_MAX)), None
        async with limited.form(max_files=1, max_fields=FIELDS_MAX, max_part_size=FORM_BYTES_MAX) as form:
            file = form.get("file")
            upload = Upload(file.filename or "", await file.read()) if isinstance(file, UploadFile) else None
            return {name: value for name, value in form.items() if isinstance(value, str)}, upload
    except (ValueError, ClientDisconnect, HTTPException, MultiPartException, FormParserError) as error:
        raise RefusedError(N_("Invalid request. Reload the page and try again.")) from error


def _limited(request: Request, bytes_max: int) -> Request:
    received = 0

    async def receive() -> Message:
        nonlocal received
        message = await request.receive()
        received += len(message.get("body", b""))
        if received > bytes_max:
            raise RefusedError(
                N_("The request is too large. The limit is {count} KB."), status=413, count=f"{bytes_max >> 10:,}"
            )
        return message

    return Request(request.scope, receive)
