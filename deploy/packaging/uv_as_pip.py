"""Runs uv with the index, certificates and proxy that pip is configured with; uv itself reads none of pip's settings.

.venv/bin/python deploy/packaging/uv_as_pip.py pip install ...
"""

from __future__ import annotations

import ast
import os
import subprocess
import sys
from pathlib import Path

_SECTIONS = ("global", "install", ":env:")  # Later sections override earlier ones.
_VARIABLES = {
    "index-url": ["UV_INDEX_URL"],
    "extra-index-url": ["UV_EXTRA_INDEX_URL"],
    "find-links": ["UV_FIND_LINKS"],
    "trusted-host": ["UV_INSECURE_HOST"],
    "cert": ["SSL_CERT_FILE"],
    "client-cert": ["SSL_CLIENT_CERT"],
    "proxy": ["HTTP_PROXY", "HTTPS_PROXY"],
}
_SEPARATORS = {"extra-index-url": " ", "trusted-host": " ", "find-links": ","}


def variables() -> dict[str, str]:
    settings = _pip_settings()
    # Make uv behave like pip: choose among all indexes, and trust the system's certificates.
    found = {"UV_INDEX_STRATEGY": "unsafe-best-match", "UV_SYSTEM_CERTS": "1", "UV_PYTHON_DOWNLOADS": "never"}
    for name, separator in _SEPARATORS.items():
        settings[name] = separator.join(filter(_may_exist, settings.get(name, "").split()))
    for name, targets in _VARIABLES.items():
        if settings.get(name):
            found |= dict.fromkeys(targets, settings[name])
    if settings.get("no-index", "").lower() in ("1", "y", "yes", "t", "true", "on"):
        found["UV_OFFLINE"] = "1"
    return found


def _pip_settings() -> dict[str, str]:
    command = [sys.executable, "-m", "pip", "config", "list"]
    listing = subprocess.check_output(command, text=True, env={**os.environ, "PIP_QUIET": "0", "PIP_VERBOSE": "0"})
    pairs = [line.partition("=") for line in listing.splitlines()]
    return {
        key.removeprefix(f"{section}."): ast.literal_eval(value)
        for section in _SECTIONS
        for key, _, value in pairs
        if key.startswith(f"{section}.")
    }


def _may_exist(place: str) -> bool:
    """Return False for a local folder that does not exist. pip skips such a folder, but uv would fail."""
    path = Path(place.removeprefix("file://"))
    return not path.is_absolute() or path.exists()


if __name__ == "__main__":
    os.execve(sys.executable, [sys.executable, "-m", "uv", *sys.argv[1:]], {**os.environ, **variables()})
