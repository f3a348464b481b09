"""The authority of a running cluster: no ordinary command takes it away, and it is renewed while everybody works. The
clock is played by making certificates so many days ago; the connections are real."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from click.testing import CliRunner
from cryptography import x509

from cluster.cli import main
from cluster.operations import lifecycle
from cluster.setup.config_files import CERTIFIED
from kibubu_client import TlsFiles
from kibubu_client.channels import TO_NODE, TlsIdentity, server_credentials
from kibubu_shared.admin.access.certificate_authority import CertificateError, signing_authority, trusted
from kibubu_shared.admin.access.certificates import ensure_certificates, renew_authority, tls_paths
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes.services import ClusterError
from tests.kibubu_client import released_certificates
from tests.kibubu_client.test_channels import is_taken, served
from tests.kibubu_shared.admin.access.test_certificates import files

NODE, CONSOLE, BARAKA = ("node", "n1"), ("operator", "console"), ("operator", "baraka")


def of(folder: Path, who: tuple[str, str]) -> TlsFiles:
    paths = tls_paths(folder, *who)
    return TlsFiles(paths.ca, paths.cert, paths.key)


def made_ago(folder: Path, days: int) -> Path:
    """A cluster's folder as the release made it so many days ago; returns what a process has read of it since."""
    released_certificates.make(folder / "now", [NODE, CONSOLE], days_ago=days)
    return Path(shutil.copytree(folder / "now", folder / "read"))


@pytest.mark.parametrize("day", [790, 796])
def test_old_and_new_certificates_pass_for_each_others_processes(tmp_path: Path, day: int) -> None:
    old, new = made_ago(tmp_path, day), tmp_path / "now"
    before = files(new)
    ensure_certificates(new, [BARAKA])  # as each command does
    assert {name: files(new)[name] for name in before} == before
    with served(server_credentials(of(old, NODE))) as running, served(server_credentials(of(new, NODE))) as reading:
        assert is_taken(running, TlsIdentity(of(new, BARAKA)), TO_NODE)
        renew_authority(new)
        assert {"node/n1", "operator/console"} <= set(ensure_certificates(new, [NODE, CONSOLE, BARAKA]))
        for node in (running, reading):
            for folder, who in ((old, CONSOLE), (new, CONSOLE), (new, BARAKA)):
                assert is_taken(node, TlsIdentity(of(folder, who)), TO_NODE), (folder, who)


def test_one_that_has_ended_is_renewed_while_its_processes_run(tmp_path: Path) -> None:
    old, new = made_ago(tmp_path, 830), tmp_path / "now"
    with pytest.raises(CertificateError, match=r"expired on .*`kibubu certificate renew`"):
        ensure_certificates(new, [BARAKA])
    with served(server_credentials(of(new, NODE))) as running:
        caller = TlsIdentity(of(new, CONSOLE))
        assert not is_taken(running, caller, TO_NODE)
        renew_authority(new)
        ensure_certificates(new, [NODE, CONSOLE])
        assert caller.renew()
        assert is_taken(running, caller, TO_NODE)
        assert not is_taken(running, TlsIdentity(of(old, CONSOLE)), TO_NODE)


def test_commands_at_once_make_one_authority_and_each_certificate_has_its_own_key(tmp_path: Path) -> None:
    with ThreadPoolExecutor(8) as threads:
        made = list(threads.map(lambda _: ensure_certificates(tmp_path, [BARAKA, NODE]), range(8)))
    assert sorted(map(len, made)) == [0] * 7 + [2]
    assert ensure_certificates(tmp_path, [BARAKA, NODE]) == []


def test_a_key_that_is_kept_elsewhere_is_missed_only_to_sign(tmp_path: Path) -> None:
    ensure_certificates(tmp_path, [BARAKA])
    key = (tmp_path / "ca.key").rename(tmp_path / "elsewhere")
    before = files(tmp_path)
    assert ensure_certificates(tmp_path, [BARAKA]) == []
    for sign in (lambda: ensure_certificates(tmp_path, [CONSOLE]), lambda: renew_authority(tmp_path)):
        with pytest.raises(CertificateError, match=r"ca.key is not there.*put it back"):
            sign()
    assert files(tmp_path) == before
    key.rename(tmp_path / "ca.key")
    (tmp_path / "ca.crt").unlink()
    assert ensure_certificates(tmp_path, [BARAKA]) == []  # the same key: what it signed stays good


def test_what_an_operator_trusts_besides_stays_and_an_authority_of_their_own_is_theirs(tmp_path: Path) -> None:
    released_certificates.make(tmp_path / "a", [])
    released_certificates.make(tmp_path / "b", [])
    ca, other = tmp_path / "a" / "ca.crt", (tmp_path / "b" / "ca.crt").read_bytes()
    ca.write_bytes(ca.read_bytes() + other)
    renew_authority(tmp_path / "a")
    assert trusted(tmp_path / "a")[1] == x509.load_pem_x509_certificate(other)
    assert (
        signing_authority(tmp_path / "a", trusted(tmp_path / "a")[0].not_valid_before_utc).certificate
        == trusted(tmp_path / "a")[0]
    )


def test_the_command_renews_and_so_does_up_where_nothing_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    layout = Layout(home=tmp_path, port_base=23_000)
    released_certificates.make(layout.certificates, CERTIFIED, days_ago=800)
    environment = {"KIBUBU_HOME": str(tmp_path), "KIBUBU_PORT_BASE": "23000"}
    for name, made in (("certificates", "node/n1, node/n2, node/n3, fraud/fraud, "), ("certificate", "nothing")):
        told = CliRunner().invoke(main, [name, "renew"], env=environment)
        assert (told.exit_code, f"renewed: {made}" in told.output) == (0, True), told.output

    def nothing_more(*_: object) -> None:
        raise ClusterError("that is enough")

    monkeypatch.setattr(lifecycle, "start_service", nothing_more)
    for runs in (True, False):
        shutil.rmtree(layout.certificates)
        released_certificates.make(layout.certificates, CERTIFIED)
        before = trusted(layout.certificates)
        monkeypatch.setattr(lifecycle, "running", lambda _, runs=runs: ["n1"] * runs)
        with pytest.raises(ClusterError, match="enough"):
            lifecycle.up(layout, lambda _: None, with_prometheus=False)
        assert (trusted(layout.certificates) == before) == runs
