"""A certificate's end is known long before; one that nobody would accept is refused at the start."""

from __future__ import annotations

import datetime
import re
import time
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from kibubu_client import channels
from kibubu_client.tls_source import TlsSource, source_of
from kibubu_shared.admin.access import certificates
from kibubu_shared.admin.access.certificates import TlsPaths
from kibubu_shared.process.certificates import ROLES_PROVED, note_certificate
from kibubu_shared.process.config import ConfigError
from tests.kibubu_client import released_certificates

ENDS = "kibubu_certificate_expires_timestamp_seconds"
AUTHORITY_ENDS = "kibubu_authority_expires_timestamp_seconds"


def certificate(folder: Path) -> TlsPaths:
    certificates.ensure_certificates(folder, [("edge", "e1")])
    return certificates.tls_paths(folder, "edge", "e1")


def test_its_end_is_a_metric(tmp_path: Path) -> None:
    registry = CollectorRegistry()
    note_certificate(source_of(certificate(tmp_path)), registry)
    ends = registry.get_sample_value(ENDS)
    assert ends is not None
    days = (datetime.datetime.fromtimestamp(ends, datetime.UTC) - datetime.datetime.now(datetime.UTC)).days
    assert 800 < days < 830


def test_whether_its_process_asks_servers_for_their_role_is_a_metric(tmp_path: Path) -> None:
    checked = []
    for line in (b"", ROLES_PROVED + b"\n"):
        files, registry = certificate(tmp_path), CollectorRegistry()
        files.ca.write_bytes(line + files.ca.read_bytes().removeprefix(ROLES_PROVED + b"\n"))
        note_certificate(source_of(files), registry)
        checked.append(registry.get_sample_value("kibubu_checks_server_role"))
    assert checked == [0, 1]
    assert ROLES_PROVED == channels.ROLES_PROVED


def test_a_new_one_in_its_place_counts_once_it_is_in_use(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files, registry = certificate(tmp_path), CollectorRegistry()
    note_certificate(source_of(files), registry)
    before = registry.get_sample_value(ENDS)
    files.cert.unlink()
    source_of(files).reload()
    assert registry.get_sample_value(ENDS) == before
    monkeypatch.setattr(certificates, "_VALID_DAYS", 5)
    source_of(certificate(tmp_path)).reload()
    assert registry.get_sample_value(ENDS) < before - 800 * 86_400


def test_one_that_has_ended_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(certificates, "_now", lambda: datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC))
    path = certificate(tmp_path)
    with pytest.raises(ConfigError, match=re.escape(f"tls.cert: {path.cert} expired on 2022-04-05, so no other")):
        note_certificate(source_of(path), CollectorRegistry())


def test_the_end_of_its_authority_is_a_metric_and_one_that_has_ended_is_refused(tmp_path: Path) -> None:
    released_certificates.make(tmp_path, [("edge", "e1")], days_ago=800)
    certificates.ensure_certificates(tmp_path, [("edge", "e1")])  # another one, which lasts longer than its authority
    files, registry = certificates.tls_paths(tmp_path, "edge", "e1"), CollectorRegistry()
    note_certificate(source_of(files), registry)

    def days_left() -> int:
        return round(((registry.get_sample_value(AUTHORITY_ENDS) or 0) - time.time()) / 86_400)

    assert days_left() == 25
    certificates.renew_authority(tmp_path)
    source_of(files).reload()
    assert days_left() == 20 * 365
    released_certificates.make(tmp_path / "old", [], days_ago=830)
    (tmp_path / "old" / "ca.crt").replace(files.ca)
    with pytest.raises(ConfigError, match=r"tls.ca: the CA certificate in .* expired on .*`kibubu certificate renew`"):
        note_certificate(TlsSource(files), CollectorRegistry())


def test_what_is_none_is_refused(tmp_path: Path) -> None:
    (tmp_path / "e.crt").write_text("no certificate", encoding="utf-8")
    for name, error, reason in (
        ("e.crt", ConfigError, "e.crt is not a valid certificate"),
        ("missing.crt", FileNotFoundError, "cannot read the certificate file .*missing.crt"),
    ):
        files = TlsPaths(tmp_path / "e.crt", tmp_path / name, tmp_path / "e.crt")
        with pytest.raises(error, match=f"tls.cert: .*{reason}"):
            note_certificate(source_of(files), CollectorRegistry())
