"""What every request must pass before a route sees it, and the headers of every response."""

from __future__ import annotations

from collections.abc import Collection
from urllib.parse import parse_qsl

from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request

BODY_BYTES_MAX = 16 * 1_024
FIELDS_MAX = 10
METHODS = ("GET", "POST")
RESPONSE_HEADERS = {
    "cache-control": "no-store",
    "content-security-policy": (
        "default-src 'none'; style-src 'self'; img-src data:; form-action 'self'; frame-ancestors 'none'; "
        "base-uri 'none'"
    ),
    "x-content-type-options": "nosniff",
    "referrer-policy": "same-origin",
}


async def admit(request: Request, host_names: Collection[str]) -> dict[str, str]:
    """The request's form, empty for a GET. Raises HTTPException."""
    if request.headers.get("host", "") not in host_names:
        raise HTTPException(421, "This server is not called so.")  # against DNS rebinding
    if request.method not in METHODS:
        raise HTTPException(405, "GET or POST.")
    if request.method == "GET":
        return {}
    _check_origin(request)
    body = await _body(request)
    try:
        return dict(parse_qsl(body.decode(), keep_blank_values=True, max_num_fields=FIELDS_MAX))
    except ValueError as error:
        raise HTTPException(400, "This is no form.") from error


def _check_origin(request: Request) -> None:
    """Where a browser says which page a form was on, it must be one of ours."""
    origin, site = request.headers.get("origin"), request.headers.get("sec-fetch-site")
    is_foreign = origin is not None and origin.partition("://")[2] != request.headers.get("host")
    if is_foreign or site not in (None, "same-origin", "none"):
        raise HTTPException(403, "This form is of another site.")


async def _body(request: Request) -> bytes:
    """Starlette's own limit would answer without our headers, and would not be counted."""
    body = b""
    try:
        async for chunk in request.stream():
            body += chunk
            if len(body) > BODY_BYTES_MAX:
                raise HTTPException(413, "The form is too long.")
    except ClientDisconnect as error:
        raise HTTPException(400, "The request broke off.") from error
    return body
