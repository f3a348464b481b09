"""The steps to another authority and PIN key. Bundles are installed into folders, and the real readers of a process
take up what is there; only the network is left out."""

from __future__ import annotations

import datetime
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner
from cryptography import x509
from prometheus_client import CollectorRegistry, generate_latest

from cluster.cli import main
from cluster.host import generation, installing
from cluster.host.bundle import unpack
from cluster.host.certificate_signing import read_certificates
from cluster.host.plan import read_plan
from cluster.operations.credentials import revocation_cutoff
from kibubu_client.tls_source import TlsFiles, TlsSource
from kibubu_shared.admin.access import certificate_authority, certificates, console_users
from kibubu_shared.admin.access.certificates import TlsPaths, ensure_certificates, issue_with_password, tls_paths
from kibubu_shared.process.certificates import note_certificate
from kibubu_shared.process.reloading import Reloader
from node.service.config import load_config
from node.service.settings.key_checks import KeyFile, PinKeyCheck
from node.service.settings.key_files import hsm_of, note_master_key, read_master_keys
from tests.service.one_node import OneNode
from tests.service.settings.test_key_ring import bring_into_force

HOSTS = ("n1", "n2", "n3")
PLAN = 'cluster_id = "c"\ncurrency = "KES"\nstaff = ["amina", "baraka"]\n' + "".join(
    f'hosts.{host} = {{address = "{host}.invalid", services = ["node"]}}\n' for host in HOSTS
)


class Site:
    def __init__(self, folder: Path) -> None:
        self.folder, self.plan_file, self.ledger = folder, folder / "plan.toml", OneNode(folder / "ledger")
        self.plan_file.write_text(PLAN)
        self.plan = read_plan(self.plan_file)
        generation.make(self.plan, is_new=True)
        self.withdrawn: dict[str, datetime.datetime] = {}
        self.nodes: dict[str, tuple[TlsSource, KeyFile]] = {}
        self.is_rotating = False
        self.install(*HOSTS)

    def install(self, *hosts: str) -> None:
        for host in hosts:
            installing.install(unpack(self.plan.bundle_file(host).read_bytes()), self.folder / host)
            etc = self.folder / host / "etc/kibubu/node"
            keys = KeyFile(etc / "pin.key", hsm=hsm_of(load_config(etc / "config.toml").hsm))
            started = TlsSource(TlsFiles(etc / "ca.crt", etc / "tls.crt", etc / "tls.key")), keys
            for files in self.nodes.setdefault(host, started):
                files.reload()
                assert not files.problem

    def metrics_at(self, address: str) -> str:
        if (host := address.partition(".")[0]) not in self.nodes:
            raise ConnectionRefusedError
        (tls, keys), registry = self.nodes[host], CollectorRegistry()
        note_certificate(tls, registry)
        registry.register(Reloader(tls=tls))
        config = load_config(self.folder / host / "etc/kibubu/node/config.toml")
        note_master_key(
            read_master_keys(config.master_key_file, hsm_of(config.hsm)), lambda: self.is_rotating, registry
        )
        registry.register(PinKeyCheck(self.ledger.store, keys, self.plan.pin_key_file))
        return generate_latest(registry).decode()

    def calls(self, cert: Path | bytes) -> bool:
        return not self.nodes["n1"][0].distrusts(
            {"x509_pem_cert": [cert if isinstance(cert, bytes) else cert.read_bytes()]}
        )

    def of_staff(self, person: str) -> Path:
        return self.folder / "staff" / person / f"operator-{person}.crt"

    def run(self, command: str, *more: object, refused: str = "") -> None:
        at_once = [] if command in ("authority begin", "accept") else ["--wait", "0"]
        done = CliRunner().invoke(main, ["host", *command.split(), str(self.plan_file), *at_once, *map(str, more)])
        assert (done.exit_code, refused in done.output) == (int(bool(refused)), True), (done.output, done.exception)


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    made = Site(tmp_path)
    monkeypatch.setattr("cluster.host.keys.metrics_at", made.metrics_at)
    monkeypatch.setattr("cluster.operations.credentials.revocations", lambda caller: made.withdrawn)
    yield made
    made.ledger.store.close()


def test_each_step_waits_for_whoever_it_would_cut_off(site: Site) -> None:
    folder, analysts, former = (
        site.plan.certificates,
        site.folder / "keys/analysts",
        site.of_staff("amina").read_bytes(),
    )
    ensure_certificates(folder, [("auditor", "books")])
    for name in ("stays", "left"):
        issue_with_password(folder, analysts, "analyst", name, "token")
    console_users.add(
        site.folder / "keys/people.json", folder, "zuri", console_users.ConsoleUser("finance", "0" * 64), "token"
    )
    sealed = (analysts / "stays.key").read_bytes()
    site.withdrawn["analyst/left"] = revocation_cutoff(TlsPaths(folder, analysts / "left.crt", folder))
    site.run("authority staff", refused="run `kibubu host ca begin` first")
    site.run("authority begin")
    site.install("n1", "n2")
    site.run("authority begin")
    site.run("authority staff", refused="node on n3 does not trust the new authority")
    site.install("n3")
    site.run("authority staff")
    assert all(map(site.calls, (former, site.of_staff("amina"), folder / "auditor-books.crt")))
    site.run("authority hosts", refused="operator/baraka has not called")
    assert site.calls(site.of_staff("baraka"))
    site.run("authority hosts", refused="\n  auditor/")
    site.run("authority drop", "--yes", refused="node/n1 has no certificate of the new authority")
    site.run("authority hosts", "--without", "auditor/books")
    site.install("n1", "n3")
    site.run("authority drop", "--yes", refused="node on n2 uses its old certificate")
    del site.nodes["n2"]
    site.run("authority drop", "--yes", refused="node on n2 does not answer")
    site.run("authority drop", "--yes", "--without", "n2", "--without", "auditor/books")
    site.run("keys", "--check", refused="node on n1 trusts other CAs")
    site.install(*HOSTS)
    site.run("keys", "--check")
    holders = (site.of_staff("amina"), analysts / "stays.crt", analysts / "left.crt", former)
    assert list(map(site.calls, holders)) == [True, True, False, False]
    assert site.calls(of_finance := site.folder / "keys/people/zuri.crt")
    assert b"spiffe://kibubu/finance/zuri" in read_certificates(of_finance)[0].tbs_certificate_bytes
    assert (analysts / "stays.key").read_bytes() == sealed
    assert certificates.renew_authority(folder) == certificate_authority.trusted(folder)[0].not_valid_after_utc


def test_a_withdrawal_keeps_its_meaning_and_a_lost_key_is_no_obstacle(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    baraka = tls_paths(site.plan.certificates, "operator", "baraka")
    since = datetime.datetime.now(datetime.UTC).replace(microsecond=0)
    with monkeypatch.context() as patch:
        patch.setattr(certificates, "_VALID_DAYS", 5)
        certificates.renew(baraka, "operator", "baraka", since)
    (site.plan.certificates / "ca.key").unlink()
    site.run("authority begin")
    site.install(*HOSTS)
    site.withdrawn["operator/baraka"] = revocation_cutoff(baraka)
    site.run("authority staff", refused="operator/baraka is revoked")
    site.withdrawn["operator/baraka"] = since
    site.run("authority staff")
    assert x509.load_pem_x509_certificate(baraka.cert.read_bytes()).not_valid_before_utc == since


def test_an_outside_authority_takes_over_by_requests(site: Site) -> None:
    ensure_certificates(outside := site.folder / "outside", [])
    signer, former = (
        certificate_authority.signing_authority(outside, datetime.datetime.now(datetime.UTC)),
        site.of_staff("amina").read_bytes(),
    )
    site.run("authority begin", "--authority", outside / "ca.crt", refused='authority = "external"')
    site.plan_file.write_text(PLAN + 'authority = "external"\n')
    site.run("authority begin", "--authority", site.plan.certificates / "ca.crt", refused="trusted already")
    site.run("authority begin", "--authority", site.of_staff("amina"), refused="must hold a root")
    site.run("authority begin", "--authority", outside / "ca.crt")
    site.install(*HOSTS)
    for step in ("staff", "hosts"):
        site.run(f"authority {step}")
        answers = {outside / path.name: path for path in (site.folder / "requests").iterdir()}
        for answer, request in answers.items():
            key = x509.load_pem_x509_csr(request.read_bytes()).public_key()
            answer.write_bytes(certificates._signed(signer, key, *request.stem.split("-"), None))
        site.run("accept", *answers)
        assert all(site.calls(site.of_staff(person)) for person in ("amina", "baraka"))
    site.install(*HOSTS)
    site.run("authority drop", "--yes")
    site.install(*HOSTS)
    assert (site.calls(site.of_staff("amina")), site.calls(former)) == (True, False)


def test_a_pin_key_gets_a_successor_only_while_all_nodes_use_it(site: Site) -> None:
    first = site.plan.pin_key_file.read_bytes()
    site.run("pin-key", "--yes")
    site.install("n1", "n2")
    site.run("pin-key", "--yes", refused="node on n3 lacks the PIN key")
    site.install("n3")
    site.run("keys", "--check", refused="is used once all nodes")
    former, successor = site.nodes["n3"][1].keys
    assert former == first
    bring_into_force(site.ledger, successor)
    site.run("keys", "--check")
    certificates.write_secret(site.plan.pin_key_file, first)
    site.run("pin-key", "--yes", refused="an old copy")
