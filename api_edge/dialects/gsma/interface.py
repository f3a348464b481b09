"""Loads the specification's operations and schemas.

Routes, request validation and the OpenAPI document are derived from them.
"""

from __future__ import annotations

from importlib.resources import files
from typing import Any

import msgspec

NAME = "gsma"
Json = dict[str, Any]


class GsmaEndpoint(msgspec.Struct, frozen=True):
    """An operation of the specification. `request` and `callback` name schemas."""

    method: str
    path: str
    tag: str
    parameters: list[str]
    status: int
    request: str = ""
    response: Json | None = None
    callback: str = ""


class _Interface(msgspec.Struct):
    source: str
    operations: dict[str, GsmaEndpoint]
    parameters: dict[str, Json]
    schemas: dict[str, Json]


def schema_reference(name: str) -> Json:
    return {"$ref": f"#/components/schemas/{name}"}


_interface = msgspec.json.decode(files(__package__).joinpath("interface.json").read_bytes(), type=_Interface)
SOURCE, ENDPOINTS = _interface.source, _interface.operations
PARAMETERS, SCHEMAS = _interface.parameters, _interface.schemas

# Two corrections: the specification gives amountLimit no type, and makes the codeState filter mandatory.
SCHEMAS["requestDebitMandate"]["properties"]["amountLimit"] = schema_reference("amount")
PARAMETERS["codeState"]["required"] = False
