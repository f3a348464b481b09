"""Serves the FSPIOP resources. Each handler authenticates the message, starts the work and answers without a body."""

from __future__ import annotations

import asyncio
import inspect
import logging
from collections.abc import Callable
from http import HTTPStatus

from aiohttp import web
from kibubu.rails.v1 import rails_pb2 as pb

from connectors.fspiop.link import RELAYED, Inbound, Link, refusal
from connectors.fspiop.messages import ID_PATTERN, Code, QuoteRequest, RegistrationResult, Transfer, TransferResult
from connectors.fspiop.payee import Payee
from connectors.fspiop.payer import result_of

LEADER_WAIT_S = 10.0
_NUMBER, _ID = r"MSISDN/{number:(?:\+|%2B)?[0-9]{1,20}}", f"{{id:{ID_PATTERN}}}"
_log = logging.getLogger("kibubu.connectors")


def routes_of(link: Link, payee: Payee) -> list[web.RouteDef]:
    def route(method: str, path: str, handle: Callable[[Inbound, web.Request], object]) -> web.RouteDef:
        async def handler(request: web.Request) -> web.Response:
            if inspect.iscoroutine(work := handle(await link.authenticate(request), request)):
                await work
            return web.Response(status=HTTPStatus.ACCEPTED if method in ("GET", "POST") else HTTPStatus.OK)

        return web.route(method, link.settings.path_prefix + path, handler)

    async def note_transfer(callback: Inbound, request: web.Request) -> None:
        """Acknowledge a final result only when the leader has it, so that a crash cannot lose it."""
        if (request.method == "PUT" and link.deliver(callback, request)) or RELAYED in request.headers:
            return
        state = result.transfer_state if (result := callback.result(TransferResult)) else str(callback.error)
        if state == "COMMITTED" or result_of(callback, "").outcome == pb.OUTCOME_FAILED:
            transfer_id = request.match_info["id"]
            task = link.start(
                payee.take_result(callback.source, transfer_id, is_committed=state == "COMMITTED", detail=state)
            )
            await asyncio.wait([task], timeout=LEADER_WAIT_S)
            if not task.done() or task.cancelled() or task.exception():
                raise refusal(Code.UNAVAILABLE, "The result is not recorded yet", web.HTTPServiceUnavailable)

    def note_registration(callback: Inbound, request: web.Request) -> None:
        results = [] if callback.error else callback.required(RegistrationResult).party_list
        errors = [callback.error] if callback.error else [one.error_information for one in results]
        refusals = [str(error) for error in errors if error]
        _log.log(
            logging.WARNING if refusals else logging.INFO, "%s: the request %s registered %d numbers; errors: %r",
            callback.source, request.match_info["id"], len(errors) - len(refusals), sorted(set(refusals))[:5],
        )  # fmt: skip

    callbacks: dict[str, Callable[[Inbound, web.Request], object]] = {
        f"/parties/{_NUMBER}": link.deliver,
        f"/quotes/{_ID}": link.deliver,
        f"/transfers/{_ID}": note_transfer,
        f"/participants/{_ID}": note_registration,
    }
    return [
        route("GET", f"/parties/{_NUMBER}", lambda one, _: link.start(payee.answer_party(one))),
        route("GET", f"/participants/{_NUMBER}", lambda one, _: link.start(payee.answer_party(one))),
        route("POST", "/quotes", lambda one, _: link.start(payee.answer_quote(one, one.required(QuoteRequest)))),
        route("GET", f"/quotes/{_ID}", lambda one, _: link.start(payee.answer_quote_query(one))),
        route("POST", "/transfers", lambda one, _: link.start(payee.answer_transfer(one, one.required(Transfer)))),
        route("GET", f"/transfers/{_ID}", lambda one, _: link.start(payee.answer_transfer_query(one))),
        route("PATCH", f"/transfers/{_ID}", note_transfer),
        *(route("PUT", path + end, handle) for path, handle in callbacks.items() for end in ("", "/error")),
    ]
