"""Finds the version of the running release."""

from __future__ import annotations

from pathlib import Path

_PROGRAM_FOLDER = Path(__file__).resolve().parents[2]


def version() -> str:
    """Return the version. A checkout reads its pyproject.toml, which may have changed since it was installed."""
    if (_PROGRAM_FOLDER / "proto" / "gen" / "kibubu").is_dir():
        import tomllib

        project = tomllib.loads((_PROGRAM_FOLDER / "pyproject.toml").read_text(encoding="utf-8"))["project"]
        return str(project["version"])
    from importlib import metadata

    try:
        return metadata.version("kibubu-host")
    except metadata.PackageNotFoundError:
        return metadata.version("kibubu")
