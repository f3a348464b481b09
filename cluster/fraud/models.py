"""Manages the fraud sidecars' models over gRPC: lists, loads and rolls back models, and sets a shadow model."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
from kibubu.fraud.v1 import fraud_pb2

from cluster.host.models import offer
from cluster.host.plan_state import INSTALL_BUNDLES_HINT, require_plan_folder
from cluster.json_fields import fields_of
from cluster.output import Report
from cluster.setup.config_files import write_fraud_config
from kibubu_client.channels import COMMAND_TO_SIDECAR
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import DEADLINE_S, Caller, method_for
from kibubu_shared.admin.layout import Layout

TRIAL_ROWS = 512  # Rows per call; few enough that live payments are not delayed.
LOAD_TIMEOUT_S = 60.0  # The sidecar first reads, checks and times the model.


def _ask(caller: Caller, address: str, request: Any, timeout_s: float = DEADLINE_S) -> Any:
    return caller.one(address, method_for(request), request, timeout_s=timeout_s, callee=COMMAND_TO_SIDECAR)


def load(caller: Caller, layout: Layout, folder: Path, *, as_challenger: bool) -> None:
    """Load a model into every sidecar. Raises KibubuError at the first sidecar that cannot find it or rejects it."""
    require_plan_folder(layout)
    place = folder.resolve() if layout.is_local else offer(layout.home, folder)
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
