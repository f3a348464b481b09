"""Implements the GSMA Mobile Money API 1.2. See docs/integrate/gsma.md."""

from __future__ import annotations

import time

from kibubu.business.v1.common_pb2 import REASON_FORBIDDEN, REASON_NO_CONSENT, Refusal

from api_edge.dialect_interface import Dialect, Response, json_response
from api_edge.dialects.gsma.callbacks import render_callback
from api_edge.dialects.gsma.errors import FIELDS, error_object, http_status
from api_edge.dialects.gsma.interface import NAME
from api_edge.dialects.gsma.openapi import TITLE, document
from api_edge.dialects.gsma.routes import ROUTES
from api_edge.request import Request

# GSMA's SDKs hard-code the simulator's two base paths and allow only the host to be changed.
PREFIXES = ("/v1.2/mm", "/simulator/v1.2/passthrough/mm", "/2/oauth/simulator/v1.2/mm")
_FIELDS = FIELDS | {"reference": "billReference"}


def _refuse(refusal: Refusal, request: Request) -> Response:
    if refusal.reason == REASON_NO_CONSENT:  # only reads get here; a payment without a consent fails as an operation
        refusal = Refusal(reason=REASON_FORBIDDEN, field=refusal.field, sentence=refusal.sentence)
    return json_response(http_status(refusal), error_object(refusal, time.time_ns(), _FIELDS))


DIALECT = Dialect(NAME, TITLE, ROUTES, _refuse, document, prefixes=PREFIXES, render_callback=render_callback)
