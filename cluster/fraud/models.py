"""Manages the fraud sidecars' models over gRPC, and the document of thresholds that turns scores into decisions."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import tomli_w
from kibubu.fraud.v1 import fraud_pb2

from cluster.host.plan_state import INSTALL_BUNDLES_HINT, offer_model, require_plan_folder
from cluster.operations import documents, proposals
from cluster.output import Report, fields_of
from cluster.setup.config_files import write_fraud_config
from kibubu_client.channels import COMMAND_TO_SIDECAR
from kibubu_client.currencies import CURRENCIES
from kibubu_client.default_amounts import minor_like
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import DEADLINE_S, Caller, method_for
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.vocabulary import COMMAND_DONE, COMMAND_WAITS
from node.ledger import ruleset
from node.ledger.fraud_costs import FIRST_COSTS, Costs

TRIAL_ROWS = 512  # Rows per call; few enough that live payments are not delayed.
LOAD_TIMEOUT_S = 60.0  # The sidecar first reads, checks and times the model.


def _ask(caller: Caller, address: str, request: Any, timeout_s: float = DEADLINE_S) -> Any:
    return caller.one(address, method_for(request), request, timeout_s=timeout_s, callee=COMMAND_TO_SIDECAR)


def load(caller: Caller, layout: Layout, folder: Path, *, as_challenger: bool) -> None:
    """Load a model into every sidecar. Raises KibubuError at the first sidecar that cannot find it or rejects it."""
    require_plan_folder(layout)
    place = folder.resolve() if layout.is_local else offer_model(layout.home, folder)
    request = fraud_pb2.LoadModelRequest(model_dir=str(place), as_challenger=as_challenger)
    for done, address in enumerate(layout.fraud_addresses):
        try:
            _ask(caller, address, request, LOAD_TIMEOUT_S)
        except KibubuError as error:
            if layout.is_local:
                raise
            raise KibubuError(
                f"{address}: {error}\n  {done} of {len(layout.fraud_addresses)} sidecars took the model. If a host "
                f"lacks its files, {INSTALL_BUNDLES_HINT}; then run this command again"
            ) from error


def roll_back(caller: Caller, layout: Layout) -> None:
    """Return every sidecar to its previous model. Raises KibubuError if a sidecar has none."""
    require_plan_folder(layout)
    for address in layout.fraud_addresses:
        _ask(caller, address, fraud_pb2.RollBackModelRequest())


def champion(caller: Caller, address: str) -> str:
    return str(_ask(caller, address, fraud_pb2.GetModelRequest()).model_sha256)


def scales_amounts(caller: Caller, address: str) -> bool:
    return bool(_ask(caller, address, fraud_pb2.GetModelRequest()).scales_amounts)


def card_costs(caller: Caller, address: str) -> dict[str, float]:
    """Return the costs in the current model's card; empty for a sidecar of release 0.1.0. Raises KibubuError."""
    model = _ask(caller, address, fraud_pb2.GetModelRequest())
    names = model.costs.DESCRIPTOR.fields_by_name if model.HasField("costs") else ()
    return {name: getattr(model.costs, name) for name in names}


def probabilities(caller: Caller, address: str, rows: npt.NDArray[np.float32]) -> npt.NDArray[np.float32]:
    """Score rows with the sidecar's current model. Its folder cannot be used, because it may have been overwritten."""
    model, packed = _ask(caller, address, fraud_pb2.GetModelRequest()), bytearray()
    for first in range(0, len(rows), TRIAL_ROWS):
        part = rows[first : first + TRIAL_ROWS, : len(model.feature_names)]
        request = fraud_pb2.ScoreRequest(
            feature_schema=model.feature_schema, rows=len(part), features=part.tobytes(), is_trial=True
        )
        packed += _ask(caller, address, request).probabilities
    return np.frombuffer(packed, "<f4")


def keep(layout: Layout, folder: Path, sha256: str) -> None:
    """Copy a model into the cluster's home, where the next training does not overwrite it."""
    copy = layout.own_fraud_model.with_name(sha256)
    copy.mkdir(parents=True, exist_ok=True)
    for name in ("model.cbm", "card.json") if not copy.samefile(folder) else ():
        shutil.copyfile(folder / name, copy / name)


def start_with_champion(caller: Caller, layout: Layout) -> None:
    """Make the sidecar restart with its current model if a copy was kept, and otherwise with the configured one."""
    link, sha256 = layout.own_fraud_model, champion(caller, layout.fraud_address)
    if link.parent.exists():
        link.unlink(missing_ok=True)
        if link.with_name(sha256).exists():
            link.symlink_to(sha256)
        if layout.is_local:
            write_fraud_config(layout)


def describe(caller: Caller, address: str) -> Report:
    """Return a report with one line for each model that the sidecar has loaded."""
    answer = _ask(caller, address, fraud_pb2.GetModelRequest())
    lines = [
        f"champion {answer.model_sha256[:8]}, {len(answer.feature_names)} features; a payment of 1,000 is held from a "
        f"probability of {answer.hold_threshold:.3f}"
    ]
    if answer.challenger_sha256:
        lines.append(f"challenger {answer.challenger_sha256[:8]}, in shadow mode")
    if answer.previous_sha256:
        lines.append(f"previous {answer.previous_sha256[:8]}, for a roll-back")
    return Report("\n".join(lines), address=address, **fields_of(answer))


KIND, KEY = "fraud_thresholds", "all"
TWO_PERSON = "two_person_above_minor"
TWO_PERSON_ABOVE_KES_MINOR = 5_000_000
BY_CURRENCY = "currencies"
# The action after each answer: hold or refuse.
THRESHOLD_WORDS = {"challenge_yes": "refuse", "challenge_wrong": "hold"}
LATER: dict[str, float | str] = {"fraud_share": 0.0, "pin_cool_down": "auto", "challenge_spares_h": 24}
"""These are written only if they differ from their defaults, because nodes of release 0.1.0 cannot read them."""


def show_thresholds(caller: Caller, sidecars: Sequence[str] = (), currency: str = "KES") -> Report:
    version, document, author = _read_thresholds(caller, sidecars)
    table = _in_currency(document, currency)
    head = "no thresholds were set; the defaults and the model's costs apply"
    if version:
        head = f"version {version} by {author}"
    lines = [f"{head}; amounts are in minor units of {currency}"]
    lines += [f"  {name} = {value}" for name, value in table.items()]
    return Report("\n".join(lines), version=version, author=author, currency=currency, thresholds=table)


def change_thresholds(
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
    Only the version that was read is replaced, so if two people change it at once, one of them gets an error.
    Raises KibubuError, naming the setting and the broken rule.
    """
    version, document, _ = _read_thresholds(caller, sidecars)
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
    body = tomli_w.dumps({name: value for name, value in document.items() if LATER.get(name) != value})
    answer = documents.put_document(caller, KIND, KEY, body, author, version)
    if answer.status == COMMAND_WAITS:
        return proposals.pending_report("the change", answer.proposal_id)
    if answer.status not in COMMAND_DONE:
        raise KibubuError(f"{answer.status_name}: somebody else changed it meanwhile; look again")
    text = f"version {answer.version} is in force, position {answer.position}"
    return Report(text, status="ok", version=answer.version, position=answer.position, thresholds=table)


def _defaults(document: dict[str, Any]) -> dict[str, Any]:
    """Return the values that a node uses for whatever the document omits, with amounts in KES."""
    costs = asdict(Costs()) | ({} if BY_CURRENCY in document else FIRST_COSTS)
    return {**costs, TWO_PERSON: TWO_PERSON_ABOVE_KES_MINOR, **THRESHOLD_WORDS, **LATER}


def _in_currency(document: dict[str, Any], currency: str) -> dict[str, float | str]:
    given = document | document.get(BY_CURRENCY, {}).get(currency, {})
    return {
        name: given.get(name, minor_like(value, CURRENCIES[currency]) if name.endswith("_minor") else value)
        for name, value in _defaults(document).items()
    }


def _read_thresholds(caller: Caller, sidecars: Sequence[str]) -> tuple[int, dict[str, Any], str]:
    """Return the version, the document and the author. For version 0, return a document that would change nothing."""
    stored = documents.get_document(caller, KIND, KEY)
    if stored.version:
        return stored.version, documents.content(stored), stored.author
    rules = int(documents.get_document(caller, ruleset.KIND, ruleset.KEY).body or ruleset.FIRST)
    document: dict[str, Any] = {BY_CURRENCY: {}} if rules >= ruleset.ATOMIC_GROUPS else {}
    # A default amount is left out, because a written one would no longer be scaled to each currency.
    defaults, costs = _defaults(document), asdict(Costs()) | _costs_in_use(caller, sidecars)
    return 0, document | {name: value for name, value in costs.items() if value != defaults[name]}, ""


def _costs_in_use(caller: Caller, sidecars: Sequence[str]) -> dict[str, float]:
    """Return the current model's costs. The first document overrides them, so it must start from the same values."""
    for address in sidecars:
        with contextlib.suppress(KibubuError):  # a cluster may run without a sidecar
            return FIRST_COSTS | card_costs(caller, address)
    return {}
