"""Creates a real SoftHSM token in a test's folder."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest
import tomli_w

from cluster.packages import ensure_packages
from kibubu_shared.admin.access.certificates import write_secret

MODULE = "/usr/lib/softhsm/libsofthsm2.so"
PIN = "user-pin-7391"


def create_token(folder: Path, monkeypatch: pytest.MonkeyPatch) -> dict:
    """Create the token and hsm.toml in the folder, and return the settings in that file."""
    ensure_packages({"softhsm2-util": "softhsm2"})
    if shutil.which("softhsm2-util") is None:
        pytest.skip("SoftHSM is not installed")
    (folder / "tokens").mkdir(parents=True)
    (config := folder / "softhsm2.conf").write_text(f"directories.tokendir = {folder / 'tokens'}\n")
    subprocess.run(
        ["softhsm2-util", "--init-token", "--free", "--label", "bank", "--so-pin", "officer-pin", "--pin", PIN],
        env=os.environ | {"SOFTHSM2_CONF": str(config)}, check=True, capture_output=True,
    )  # fmt: skip
    monkeypatch.setenv("SOFTHSM2_CONF", str(folder / "missing.conf"))  # Only the settings may lead to the token.
    write_secret(folder / "hsm.pin", f"{PIN}\n".encode())
    settings = {"module": MODULE, "token": "bank", "pin_file": "hsm.pin", "environment": {"SOFTHSM2_CONF": str(config)}}
    (folder / "hsm.toml").write_text(tomli_w.dumps(settings))
    return settings
