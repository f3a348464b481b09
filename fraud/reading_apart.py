"""Parses a model in a separate process before a running sidecar loads it.

A damaged file can crash CatBoost instead of raising an error, and parsing would block scoring for half a second.

`python -m fraud.reading_apart FOLDER` writes the model's trees into FOLDER. Exit status 2 means that the model is
unusable, and standard output gives the reason.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
from dataclasses import fields
from pathlib import Path
from typing import Any

import numpy as np

from fraud.model import CARD_FILE, MODEL_FILE, Model, ModelError, load_model
from fraud.trees import Trees

TREES_FILE = "trees.npz"
FILE_BYTES_MAX = 256 << 20
READ_TIMEOUT_S = 40.0
_NO_MODEL = 2
_NUMBERS = {"features_total": int, "scale": float, "bias": float}  # all other fields of Trees are arrays


def load_checked_in_subprocess(folder: Path) -> Model:
    """Copy a model to a private folder, check it in a subprocess, and return it ready to serve.

    Blocks for seconds, during which other threads can run. Raises ModelError.
    """
    with tempfile.TemporaryDirectory() as place:
        own = Path(place)
        for name in (CARD_FILE, MODEL_FILE):
            _copy(folder, own, name)
        _read(own)
        model = load_model(own, _trees(own))
    model.calibrate()
    return model


def _copy(folder: Path, own: Path, name: str) -> None:
    try:
        size = (folder / name).stat().st_size
        if size > FILE_BYTES_MAX:
            raise ModelError(f"{name}: must be at most {FILE_BYTES_MAX} bytes, has {size}")
        shutil.copyfile(folder / name, own / name)
    except OSError as error:
        raise ModelError(f"{folder}: {error}") from error


def _read(own: Path) -> None:
    command = [sys.executable, "-m", "fraud.reading_apart", str(own)]
    try:
        done = subprocess.run(command, stdout=subprocess.PIPE, timeout=READ_TIMEOUT_S, check=False)
    except subprocess.TimeoutExpired as error:
        raise ModelError(f"{MODEL_FILE}: was not read within {READ_TIMEOUT_S:g} s") from error
    if done.returncode == _NO_MODEL:
        raise ModelError(done.stdout.decode(errors="replace").strip())
    if done.returncode:
        raise ModelError(f"{MODEL_FILE}: is damaged: the process that read it crashed (status {done.returncode})")


def _trees(own: Path) -> Trees:
    with np.load(own / TREES_FILE, allow_pickle=False) as stored:
        values: dict[str, Any] = {name: _NUMBERS.get(name, np.asarray)(stored[name]) for name in stored.files}
    return Trees(**values)


def main(folder: Path) -> int:
    try:
        trees = load_model(folder).trees
    except ModelError as error:
        print(error)  # noqa: T201 - it is what the process is asked for
        return _NO_MODEL
    np.savez(folder / TREES_FILE, **{field.name: getattr(trees, field.name) for field in fields(Trees)})
    return 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
