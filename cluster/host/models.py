"""Delivers fraud models to the sidecars' hosts in the bundles, each in a folder named after its content hash."""

from __future__ import annotations

import hashlib
import shutil
from pathlib import Path

from cluster.host.services import SERVICES
from kibubu_shared.admin.layout import PORT_BASE_DEFAULT, Layout

_FILES = ("model.cbm", "card.json")
_NAME_DIGITS = 16
_OFFERED = Path("models/offered")


def place_of(model: Path) -> str:
    """Return the model's path relative to the sidecar's folder on a host."""
    digest = hashlib.sha256(b"".join((model / name).read_bytes() for name in _FILES))
    return f"models/{digest.hexdigest()[:_NAME_DIGITS]}"


def in_use(home: Path) -> Path:
    layout = Layout(home, PORT_BASE_DEFAULT)
    return layout.own_fraud_model if layout.own_fraud_model.exists() else layout.fraud_model_dir


def offer(home: Path, model: Path) -> Path:
    """Include the model in the next bundles, and return the path that it will have on a host."""
    on_host = SERVICES["fraud"].etc / place_of(model)
    copy = home / _OFFERED / on_host.name
    copy.mkdir(parents=True, exist_ok=True)
    for name in _FILES if not copy.samefile(model) else ():
        shutil.copyfile(model / name, copy / name)
    return on_host


def for_bundles(home: Path) -> dict[str, Path]:
    places = {place_of(model): model for model in (in_use(home), *sorted((home / _OFFERED).glob("*")))}
    return {f"{place}/{name}": model / name for place, model in places.items() for name in _FILES}
