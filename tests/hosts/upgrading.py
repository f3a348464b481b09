"""Installs release 0.2.0 by its own guide, and upgrades that cluster to this version under load."""

import hashlib

from node.ledger.ruleset import NEWEST, RELATIONS
from tests.hosts import software
from tests.hosts.manual import Page
from tests.hosts.sites import Site, until

_OLD, _NEW = "/opt/kibubu/0.2.0", "/opt/kibubu/0.4.0"


def install_release(site: Site) -> None:
    with Page(site.room, software.RELEASE_GUIDE, site.shelf) as page:
        site.bring_wheel("release", page)
        page.follow()


def upgrade(site: Site) -> None:
    def metrics(name: str) -> list[float | None]:
        return [site.metric(host, 7113, name) for host in site.hosts]

    with site.page("upgrade.md") as page:
        site.bring_wheel("checkout", page)
        page.follow("Install the new release beside the old one")
        site.open_accounts()
        with site.load(dials_may_fail=True):
            site.await_texts(site.paid())  # An old outbox forgets where to start if it restarts before it has sent.
            page.follow("Upgrade the first node")
            assert _releases(site, "node") == [_NEW, _OLD, _OLD]
            site.hand_lead_to(site.host1)  # So the old nodes apply what a new leader writes.
            site.await_payments()
            assert metrics("kibubu_rules_version") == [RELATIONS] * 3
            page.follow("Roll back")
            assert _releases(site, "node") == [_OLD] * 3
            site.await_payments()
            page.follow("Upgrade all nodes")
            until(lambda: metrics("kibubu_rules_version") == [NEWEST] * 3, "the new rules")
            site.await_edges()
            assert _releases(site, "edge") == [_OLD] * 3
            page.follow("Upgrade the configuration and the other services")
            site.await_edges()
            assert set(_releases(site, "*")) == {_NEW}
            assert metrics("kibubu_personal_data_encrypted") == [0] * 3
            page.follow("Add the master key")
            until(lambda: metrics("kibubu_personal_data_migrated") == [1] * 3, "the encryption of all names")
            assert "Achieng" in site.workstation.run(f"kibubu balance {site.phones[0]}")
            assert "the only way back is to restore" in page.follow()
            assert site.host1.run("realpath /opt/kibubu/current") == f"{_NEW}\n"
            _start_the_release_all_the_same(site)
    site.audit()
    site.await_texts(site.paid())
    site.check_sandboxes()


def _releases(site: Site, service: str) -> list[str]:
    """Return the folder from which each of these services runs."""
    script = f"for pid in $(systemctl show -P MainPID 'kibubu-{service}.service'); do readlink /proc/$pid/cwd; done"
    return "".join(site.on_each_host(script)).split()


def _start_the_release_all_the_same(site: Site) -> None:
    host = site.host1

    def data() -> dict:
        files = [path for path in host.path("/var/lib/kibubu/node").rglob("*") if path.is_file()]
        return {path: hashlib.sha256(path.read_bytes()).digest() for path in files}

    host.run("systemctl stop kibubu-node; cd /etc/kibubu/node; grep -v master config.toml > old.toml")
    before = data()
    code, shown = host.call(f"timeout 120 {_OLD}/bin/python -m node --config /etc/kibubu/node/old.toml", "kibubu-node")
    print(shown)
    assert code == 2
    assert "needs release 0.4.0 or later" in shown
    assert [path for path, _ in data().items() ^ before.items()] == []
    host.run("systemctl start kibubu-node")
    site.hand_lead_to(host)
