"""Where a business's system is told of payments, and what became of each callback."""

from __future__ import annotations

from urllib.parse import urlsplit

from kibubu.business.v1 import callbacks_pb2 as pb
from kibubu.business.v1 import keys_pb2
from kibubu.business.v1.callbacks_pb2_grpc import CallbacksServiceStub
from starlette.responses import Response

from cluster.setup.people import BUSINESS
from console.business.own import accepted, account_in_form, credential_of, own_key
from console.limits import ROWS_SHOWN_MAX
from console.web.languages import N_
from console.web.refusals import RefusedError
from console.web.routes import Pages
from console.web.visit import Visit
from kibubu_process.addresses import is_loopback

pages = Pages()
_ROLES, _URL_BYTES_MAX = (BUSINESS,), 2_048
_DIALECT = "daraja"  # the one that tells of payments which no program has ordered


def _registration(visit: Visit, account_number: int) -> pb.Registration:
    request = pb.GetAddressesRequest(credential=credential_of(visit), account_number=account_number)
    registration: pb.Registration = visit.ask(CallbacksServiceStub, "GetAddresses", request).registration
    return registration


@pages.get("/business/callbacks", _ROLES)
def _callbacks(visit: Visit) -> Response:
    key = own_key(visit)
    account = account_in_form(visit, key)
    request = pb.ListDeliveriesRequest(credential=credential_of(visit), newest_first=True, page_size=ROWS_SHOWN_MAX)
    deliveries = accepted(visit.ask(CallbacksServiceStub, "ListDeliveries", request)).deliveries
    return visit.page(
        "business/callbacks.html", key=key, account=account, registration=_registration(visit, account.account_number),
        deliveries=deliveries, may_change=keys_pb2.RIGHT_COLLECT in key.rights and account.kind != "agent",
    )  # fmt: skip


@pages.post("/business/callbacks", _ROLES, back=_callbacks)
def _register(visit: Visit) -> Response:
    """Which hosts may be called is each API edge's setting; a refusal of theirs shows among the deliveries."""
    number, url = account_in_form(visit, own_key(visit)).account_number, visit.short("url", _URL_BYTES_MAX)
    if url and not _is_address(url):
        raise RefusedError(N_("Write an address that begins with https://."), field="url")
    registration = _registration(visit, number)
    registration.confirmation_url, registration.dialect = url, registration.dialect or _DIALECT
    request = pb.RegisterAddressesRequest(
        credential=credential_of(visit), request_id=visit.request_id, account_number=number, registration=registration
    )
    accepted(visit.ask(CallbacksServiceStub, "RegisterAddresses", request))
    visit.record("changed", f"/accounts/{number}", "callbacks")
    return visit.done(f"/business/callbacks?account={number}", N_("It is done."))


def _is_address(url: str) -> bool:
    try:
        parts = urlsplit(url)
    except ValueError:
        return False
    is_safe = parts.scheme == "https" or (parts.scheme == "http" and is_loopback(parts.hostname or ""))
    return is_safe and bool(parts.hostname) and url.isascii() and " " not in url


@pages.post("/business/callbacks/again", _ROLES, back=_callbacks)
def _resend(visit: Visit) -> Response:
    request = pb.ResendDeliveriesRequest(credential=credential_of(visit), number=visit.number("delivery"))
    accepted(visit.ask(CallbacksServiceStub, "ResendDeliveries", request))
    return visit.done("/business/callbacks", N_("It is on its way. The list says what becomes of it."))
