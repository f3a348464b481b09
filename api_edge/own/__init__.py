"""Serves Kibubu's own routes under /kibubu/v1, for features that the providers' APIs lack.

Each module with routes declares them in one or more Sections (api_edge/own/openapi.py).
"""

from __future__ import annotations

import importlib
import pkgutil
from functools import partial

from kibubu.business.v1.common_pb2 import Refusal

from api_edge.dialect_interface import Dialect, Response, json_response
from api_edge.own.openapi import PREFIX, Section, openapi_document
from api_edge.refusals import reason_name, status_of
from api_edge.request import Request
from kibubu_client.operator import current_operator


def own_dialect() -> Dialect:
    modules = (importlib.import_module(f"{__name__}.{module.name}") for module in pkgutil.iter_modules(__path__))
    sections = [one for module in modules for one in vars(module).values() if isinstance(one, Section)]
    endpoints = [endpoint for section in sections for endpoint in section.endpoints]
    routes = [endpoint.route for endpoint in endpoints]
    title = f"{current_operator().brand}'s own"
    document = partial(openapi_document, endpoints, f"{title} routes")
    return Dialect("kibubu", title, routes, _refuse, document, prefixes=(PREFIX,))


def _refuse(refusal: Refusal, request: Request) -> Response:
    """Return an error response in the format of OAuth 2.0 (RFC 6749, 5.2), with an additional `field` member."""
    error = {"error": reason_name(refusal), "error_description": refusal.sentence, "field": refusal.field}
    if request.path == f"{PREFIX}/token":
        error["error"] = _oauth_error(error["error"], refusal.field)
    return json_response(status_of(refusal), error)


def _oauth_error(reason: str, field: str) -> str:
    if (reason, field) == ("invalid", "grant_type"):
        return "unsupported_grant_type"
    codes = {"unauthenticated": "invalid_client", "invalid": "invalid_request", "missing": "invalid_request"}
    return codes.get(reason, reason)
