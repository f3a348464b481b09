"""Stores in the plan's folder what must be created only once, and the fraud models that the bundles deliver."""

from __future__ import annotations

import hashlib
import shutil
from pathlib import Path
from typing import Literal

import msgspec

from cluster.host.services import SERVICES, HostError
from kibubu_shared.admin.access.certificate_authority import write_atomically
from kibubu_shared.admin.layout import PORT_BASE_DEFAULT, Layout

RECORD = "record.json"
INSTALL_BUNDLES_HINT = "run `kibubu host make`, and install the bundles"
_MODEL_FILES = ("model.cbm", "card.json")
_NAME_DIGITS = 16
_OFFERED = Path("models/offered")


class PlanState(msgspec.Struct):
    version: Literal[1] = 1
    origin: str = ""  # A random ID that every bundle carries.
    cluster_id: str = ""
    nodes: list[str] = msgspec.field(default_factory=list)
    tickets: dict[str, bytes] = msgspec.field(default_factory=dict)  # Each node's ticket, during initialisation.
    has_begun: bool = False
    has_safe_defaults: bool = False  # Created after release 0.2.0, so no program relies on that release's defaults.
    uses_connectors: bool = False  # Created with airtime through connectors; older clusters keep `instant`.
    master_key: str = ""  # The master key's fingerprint; empty until the cluster has a master key.


def read_record(folder: Path) -> PlanState:
    """Return the folder's saved state, or an empty state. Raises HostError if the file is damaged."""
    try:
        return msgspec.json.decode((folder / RECORD).read_bytes(), type=PlanState)
    except FileNotFoundError:
        return PlanState()
    except msgspec.DecodeError as error:
        raise HostError(f"{folder / RECORD}: {error}; restore it from your copy of this folder") from error


def require_plan_folder(layout: Layout) -> None:
    """Raise HostError if a remote layout is not the plan's own folder, which commands that change bundles require."""
    if not layout.is_local and not read_record(layout.home).origin:
        raise HostError("--cluster: must be the cluster.toml beside the plan, since this changes the hosts' bundles")


def write_record(folder: Path, record: PlanState) -> None:
    put(folder / RECORD, msgspec.json.format(msgspec.json.encode(record)))


def put(path: Path, content: bytes, mode: int = 0o600) -> bool:
    """Write the file unless it already has this content. Return whether it was written."""
    if path.exists() and path.read_bytes() == content:
        return False
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_atomically(path, content, mode)
    return True


def model_place(model: Path) -> str:
    """Return the model's path relative to the sidecar's folder on a host."""
    digest = hashlib.sha256(b"".join((model / name).read_bytes() for name in _MODEL_FILES))
    return f"models/{digest.hexdigest()[:_NAME_DIGITS]}"


def model_in_use(home: Path) -> Path:
    layout = Layout(home, PORT_BASE_DEFAULT)
    return layout.own_fraud_model if layout.own_fraud_model.exists() else layout.fraud_model_dir


def offer_model(home: Path, model: Path) -> Path:
    """Include the model in the next bundles, and return the path that it will have on a host."""
    on_host = SERVICES["fraud"].etc / model_place(model)
    copy = home / _OFFERED / on_host.name
    copy.mkdir(parents=True, exist_ok=True)
    for name in _MODEL_FILES if not copy.samefile(model) else ():
        shutil.copyfile(model / name, copy / name)
    return on_host


def models_for_bundles(home: Path) -> dict[str, Path]:
    places = {model_place(model): model for model in (model_in_use(home), *sorted((home / _OFFERED).glob("*")))}
    return {f"{place}/{name}": model / name for place, model in places.items() for name in _MODEL_FILES}
