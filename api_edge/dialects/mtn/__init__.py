"""Implements MTN MoMo's collection, disbursement and remittance APIs. docs/integrate/mtn.md lists the differences."""

from __future__ import annotations

from functools import partial

from api_edge.dialect_interface import Dialect
from api_edge.dialects.mtn import payments, users
from api_edge.dialects.mtn.codes import refuse
from api_edge.dialects.mtn.endpoints import ABOUT, ENDPOINTS, ERROR
from api_edge.own.openapi import openapi_document

TITLE = "MTN MoMo"
DIALECT = Dialect(
    name="mtn",
    title=TITLE,
    routes=[endpoint.route for endpoint in ENDPOINTS],
    refuse=refuse,
    openapi=partial(openapi_document, ENDPOINTS, TITLE, ABOUT, ERROR),
    credential=users.credential,
    render_callback=payments.callback,
)
