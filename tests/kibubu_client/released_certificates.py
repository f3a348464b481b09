"""Certificates as release 0.1.0 made them: each one names `kibubu` and may be a server's."""

from __future__ import annotations

import datetime
from pathlib import Path

import pytest

from kibubu_client.channels import ROLES_PROVED
from kibubu_shared.admin.access import certificate_authority, certificates


def make(folder: Path, wanted: list[tuple[str, str]], *, days_ago: int = 0) -> None:
    then = datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=days_ago)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(certificates, "_now", lambda: then)
        patch.setattr(certificate_authority, "VALID_DAYS", 825)
        patch.setattr(certificates, "SERVER_ROLES", certificates.ROLES)
        patch.setattr(certificates, "_server_names", lambda role: ["localhost", "kibubu"])
        certificates.ensure_certificates(folder, wanted)
    trusted = folder / "ca.crt"
    trusted.write_bytes(trusted.read_bytes().removeprefix(ROLES_PROVED + b"\n"))
