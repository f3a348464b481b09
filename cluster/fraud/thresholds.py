"""Implements `kibubu fraud thresholds`, which reads the thresholds document, changes some values and stores it.

Only the version that was read is replaced. If two people change it at once, one of them gets an error.
"""

from __future__ import annotations

import contextlib
import secrets
import tomllib
from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

import tomli_w
from kibubu.config.v1 import config_pb2, config_pb2_grpc

from cluster.fraud import models
from cluster.operations import proposals
from cluster.output import Report
from kibubu_client.currencies import CURRENCIES
from kibubu_client.default_amounts import minor_like
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.vocabulary import COMMAND_DONE, COMMAND_WAITS
from node.ledger import ruleset
from node.ledger.fraud_costs import FIRST_COSTS, Costs

KIND, KEY = "fraud_thresholds", "all"
TWO_PERSON = "two_person_above_minor"
TWO_PERSON_ABOVE_KES_MINOR = 5_000_000
BY_CURRENCY = "currencies"
WORDS = {"challenge_yes": "refuse", "challenge_wrong": "hold"}  # The action after each answer: hold or refuse.
LATER: dict[str, float | str] = {"fraud_share": 0.0, "pin_cool_down": "auto", "challenge_spares_h": 24}
"""These are written only if they differ from their defaults, because nodes of release 0.1.0 cannot read them."""


def show(caller: Caller, sidecars: Sequence[str] = (), currency: str = "KES") -> Report:
    version, document, author = _read(caller, sidecars)
    table = _in_currency(document, currency)
    head = (
        f"version {version} by {author}"
        if version
        else "no thresholds were set; the defaults and the model's costs apply"
    )
    return Report(
        "\n".join(
            [
                f"{head}; amounts are in minor units of {currency}",
                *(f"  {name} = {value}" for name, value in table.items()),
            ]
        ),
        version=version,
        author=author,
        currency=currency,
        thresholds=table,
    )


def change(
    caller: Caller,
    changes: Sequence[str],
    author: str,
    sidecars: Sequence[str] = (),
    currency: str = "KES",
    *,
    only_currency: bool = False,
) -> Report:
    """Apply NAME=VALUE changes and report the new version.

    An amount is set for all currencies, unless `only_currency` is true or `currency` has amounts of its own.
    Raises KibubuError, naming the setting and the broken rule.
    """
    version, document, _ = _read(caller, sidecars)
    table = _in_currency(document, currency)
    for one in changes:
        name, equals, text = one.partition("=")
        if not equals or name not in table:
            raise KibubuError(f"{name}: must be NAME=VALUE with one of {', '.join(table)}")
        is_word = isinstance(table[name], str)
        try:
            table[name] = text if is_word else int(text) if text.lstrip("-").isdecimal() else float(text)
        except ValueError as error:
            raise KibubuError(f"{name}: must be a number, is {text!r}") from error
        if name.endswith("_minor") and (only_currency or currency in document.get(BY_CURRENCY, ())):
            if BY_CURRENCY not in document:  # Adding the table changes the defaults of omitted costs.
                document = FIRST_COSTS | document | {BY_CURRENCY: {}}
            document[BY_CURRENCY].setdefault(currency, {})[name] = table[name]
        elif only_currency:
            raise KibubuError(f"{name}: applies to all currencies, so it cannot be set with --currency")
        else:
            document[name] = table[name]
    body = tomli_w.dumps({name: value for name, value in document.items() if LATER.get(name) != value}).encode()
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


def _defaults(document: dict[str, Any]) -> dict[str, Any]:
    """Return the values that a node uses for whatever the document omits, with amounts in KES."""
    costs = asdict(Costs()) | ({} if BY_CURRENCY in document else FIRST_COSTS)
    return {**costs, TWO_PERSON: TWO_PERSON_ABOVE_KES_MINOR, **WORDS, **LATER}


def _in_currency(document: dict[str, Any], currency: str) -> dict[str, float | str]:
    given = document | document.get(BY_CURRENCY, {}).get(currency, {})
    return {
        name: given.get(name, minor_like(value, CURRENCIES[currency]) if name.endswith("_minor") else value)
        for name, value in _defaults(document).items()
    }


def _read(caller: Caller, sidecars: Sequence[str]) -> tuple[int, dict[str, Any], str]:
    """Return the version, the document and the author. For version 0, return a document that would change nothing."""
    stored = _stored(caller, KIND, KEY)
    if stored.version:
        return stored.version, tomllib.loads(stored.body.decode()), stored.author
    rules = int(_stored(caller, ruleset.KIND, ruleset.KEY).body or ruleset.FIRST)
    document: dict[str, Any] = {BY_CURRENCY: {}} if rules >= ruleset.ATOMIC_GROUPS else {}
    # A default amount is left out, because a written one would no longer be scaled to each currency.
    defaults, costs = _defaults(document), asdict(Costs()) | _costs_in_use(caller, sidecars)
    return 0, document | {name: value for name, value in costs.items() if value != defaults[name]}, ""


def _stored(caller: Caller, kind: str, key: str) -> config_pb2.Document:
    request = config_pb2.GetDocumentRequest(kind=kind, key=key)
    return caller.leader(lambda channel: config_pb2_grpc.ConfigServiceStub(channel).GetDocument, request).document


def _costs_in_use(caller: Caller, sidecars: Sequence[str]) -> dict[str, float]:
    """Return the current model's costs. The first document overrides them, so it must start from the same values."""
    for address in sidecars:
        with contextlib.suppress(KibubuError):  # a cluster may run without a sidecar
            return FIRST_COSTS | models.card_costs(caller, address)
    return {}
