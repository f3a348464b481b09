"""Implements `kibubu fraud thresholds`, which reads the thresholds document, changes some values and stores it.

Only the version that was read is replaced. If two people change it at once, one of them gets an error.
"""

from __future__ import annotations

import contextlib
import json
import secrets
import tomllib
from collections.abc import Sequence
from dataclasses import asdict

from kibubu.config.v1 import config_pb2, config_pb2_grpc

from cluster.fraud import models
from cluster.operations import proposals
from cluster.output import Report
from kibubu_admin.calls import Caller
from kibubu_admin.vocabulary import COMMAND_DONE, COMMAND_WAITS
from kibubu_client.errors import KibubuError
from node.ledger.fraud_costs import FIRST_COSTS, Costs

KIND, KEY = "fraud_thresholds", "all"
TWO_PERSON = "two_person_above_minor"
TWO_PERSON_ABOVE_MINOR = 5_000_000
WORDS = {"challenge_yes": "refuse", "challenge_wrong": "hold"}  # The action after each answer: hold or refuse.
LATER: dict[str, float | str] = {"fraud_share": 0.0, "pin_cool_down": "auto", "challenge_spares_h": 24}
"""These are written only if they differ from their defaults, because nodes of release 0.1.0 cannot read them."""


def show(caller: Caller, sidecars: Sequence[str] = ()) -> Report:
    version, table, author = _read(caller, sidecars)
    head = (
        f"version {version} by {author}"
        if version
        else "no thresholds were set; the defaults and the model's costs apply"
    )
    return Report(
        "\n".join([head, *(f"  {name} = {value}" for name, value in table.items())]),
        version=version,
        author=author,
        thresholds=table,
    )


def change(caller: Caller, changes: Sequence[str], author: str, sidecars: Sequence[str] = ()) -> Report:
    """Apply NAME=VALUE changes and report the new version.

    Raises KibubuError, naming the setting and the broken rule.
    """
    version, table, _ = _read(caller, sidecars)
    for one in changes:
        name, equals, text = one.partition("=")
        if not equals or name not in table:
            raise KibubuError(f"{name}: must be NAME=VALUE with one of {', '.join(table)}")
        is_word = isinstance(table[name], str)
        try:
            table[name] = text if is_word else int(text) if text.lstrip("-").isdecimal() else float(text)
        except ValueError as error:
            raise KibubuError(f"{name}: must be a number, is {text!r}") from error
    written = {name: value for name, value in table.items() if LATER.get(name) != value}
    body = "".join(f"{name} = {json.dumps(value)}\n" for name, value in written.items()).encode()
    request = config_pb2.PutDocumentRequest(
        request_id=secrets.token_bytes(16), kind=KIND, key=KEY, body=body, author=author, replaces_version=version
    )
    answer = caller.leader(lambda channel: config_pb2_grpc.ConfigServiceStub(channel).PutDocument, request)
    if answer.status == COMMAND_WAITS:
        return proposals.pending_report("the change", answer.proposal_id)
    if answer.status not in COMMAND_DONE:
        raise KibubuError(f"{answer.status_name}: somebody else changed it meanwhile; look again")
    return Report(
        f"version {answer.version} is in force, position {answer.position}",
        status="ok",
        version=answer.version,
        position=answer.position,
        thresholds=table,
    )


def _read(caller: Caller, sidecars: Sequence[str]) -> tuple[int, dict[str, float | str], str]:
    """Return the version (0 if never set), the thresholds with defaults filled in, and the author."""
    request = config_pb2.GetDocumentRequest(kind=KIND, key=KEY)
    answer = caller.leader(lambda channel: config_pb2_grpc.ConfigServiceStub(channel).GetDocument, request)
    table: dict[str, float | str] = {**asdict(Costs()), TWO_PERSON: TWO_PERSON_ABOVE_MINOR, **WORDS, **LATER}
    if answer.found:
        table |= FIRST_COSTS | tomllib.loads(answer.document.body.decode())
    else:
        table |= _costs_in_use(caller, sidecars)
    return answer.document.version, table, answer.document.author


def _costs_in_use(caller: Caller, sidecars: Sequence[str]) -> dict[str, float]:
    """Return the current model's costs. The first document overrides them, so it must start from the same values."""
    for address in sidecars:
        with contextlib.suppress(KibubuError):  # a cluster may run without a sidecar
            return FIRST_COSTS | models.card_costs(caller, address)
    return {}
