"""The years of one cluster: a function for each page of the manual, which follows it and looks at what it did."""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.hosts.inside.providers import SMS_PORT, TRACES_PORT
from tests.hosts.machines import ADDRESSES, Machine
from tests.hosts.sites import Site, until
from tests.install.environments import ROOT


def install(site: Site) -> None:
    with site.page("install.md") as page:
        site.bring_wheel("checkout", page)
        page.follow("Initialise the cluster")
        until(lambda: site.metric(site.host3, 7173, "kibubu_review_users_info") is not None, "the console")
        code, missing = site.workstation.call("kibubu doctor")
        assert code == 1
        for step in ("console invite", "sanctions import", "console has no", "ledger has no", "no agent has float"):
            assert step in missing, missing
        page.follow("Back up the console")
        with _first_backups(site):
            judged = page.follow("Check the service")
        assert not re.search(r"warning +(registration|payments|protection|jobs|backups|console)", judged), judged
        shown = page.follow()
    assert "CON Acme Cash" in shown
    assert "GHS 50.00" in site.workstation.run("kibubu balance 0244000002")
    receipt = re.search(r"[A-Z0-9]{10}", shown.rpartition("END ")[2])[0]
    site.await_texts([{"payer": "233244000001", "payee": "233244000002", "receipt": receipt}])
    assert not re.search(r"Kibubu|\bKES\b", shown + str(site.posts(SMS_PORT)))
    site.open_accounts()
    authority_key = (site.home / "kibubu/certificates/ca.key").read_text().splitlines()[2]
    for host in site.hosts:
        host.run(f"test ! -e {ROOT}/pyproject.toml")
        assert host.call(f"grep -rqF -e '{authority_key}' /etc /root /var")[0] == 1
        assert "Permission denied" in host.call("cat /etc/kibubu/node/pin.key", "kibubu-edge")[1]
        assert host.run("stat -c %U /var/lib/kibubu/node/ledger/data.mdb") == "kibubu-node\n"
        assert "127.0.0.1" not in host.run("ss -Htn state established")
    site.check_sandboxes()


@contextmanager
def _first_backups(site: Site):
    """The checklist's part of backups.md. It is undone afterwards, so that `backups` can follow the whole page."""
    site.services.run(_S3_SERVER)
    site.page("backups.md").follow("Back up the keys separately")
    yield
    site.on_each_host("systemctl disable --now kibubu-backup.timer; systemctl stop kibubu-backup")
    site.workstation.run("rm kibubu/backup.env kibubu-keys-*; curl -fsX POST http://services:9000/moto-api/reset")


def watching(site: Site) -> None:
    def targets_up() -> int:
        code, answer = site.workstation.call("curl -fs workstation:9090/api/v1/targets")
        return 0 if code else sum(one["health"] == "up" for one in json.loads(answer)["data"]["activeTargets"])

    def logged_by_node_and_sidecar() -> bool:
        payment_id = site.paid()[-1]["id"]
        return all(
            any(payment_id in host.journal(unit) for host in site.hosts) for unit in ("kibubu-node", "kibubu-fraud")
        )

    options = "--config.file=kibubu/prometheus/prometheus.yml --storage.tsdb.path=/tmp/prometheus"
    prometheus = site.workstation.run(f"prometheus {options} &> /dev/null & echo $!")
    with site.load(dials_may_fail=True), site.page("watching.md") as page:
        shown = page.follow()
        until(logged_by_node_and_sidecar, "a payment's lines")
        trace_id = bytes.fromhex(site.paid()[-1]["id"]).decode("latin-1")
        until(lambda: any(trace_id in post["body"] for post in site.posts(TRACES_PORT)), "its trace")
    assert shown.count("kibubu_sms_sending_info 1") == 1
    assert json.loads((site.home / "kibubu/grafana/kibubu.json").read_text())["panels"]
    journals = "".join(host.journal() for host in site.hosts)
    assert not [phone for phone in site.phones if phone[3:] in journals]
    until(lambda: targets_up() >= len(_files(site, "*/config.toml")), "Prometheus to reach every service")
    site.workstation.run(f"kill {prometheus}")


def _files(site: Site, pattern: str) -> list[bytes]:
    return [path.read_bytes() for host in site.hosts for path in host.path("/etc/kibubu").glob(pattern)]


def replace(site: Site) -> None:
    """The host that is lost leads the cluster and sends the texts."""

    def sends(host) -> bool:
        return any(post["sender"] == ADDRESSES[host.name] for post in site.posts(SMS_PORT)[-1:])

    certificate = site.host2.path("/etc/kibubu/node/tls.crt").read_bytes()
    with site.load(dials_may_fail=True), site.page("replace.md") as page:
        if not sends(site.host2):
            site.host1.run("systemctl stop kibubu-sms")
            until(lambda: sends(site.host2), "texts from host2")
            site.host1.run("systemctl start kibubu-sms")
        site.hand_lead_to(site.host2)
        site.await_payments()
        assert sends(site.host2)
        site.host2.destroy()
        site.await_payments()
        page.follow("Revoke the host's certificates")
        until(lambda: sends(site.host1), "the standby to take over")
        site.host2.power_on()
        page.follow()
        site.hand_lead_to(site.host2)  # So the audit reads the new host's ledger.
    assert site.host2.path("/etc/kibubu/node/tls.crt").read_bytes() != certificate
    site.audit()
    site.await_texts(site.paid())


def keys(site: Site) -> None:
    def secrets() -> set[bytes]:
        return {content for name in ("ca.crt", "tls.crt", "pin.key") for content in _files(site, f"*/{name}")}

    services = "pgrep -f ^bin/python"
    before, processes = secrets(), site.on_each_host(services)
    site.workstation.run("cp -r kibubu/staff/baraka former; kibubu --cluster former/cluster.toml status --check")
    with site.load(), site.page("keys.md") as page:
        page.follow()
    assert not secrets() & before
    assert site.on_each_host(services) == processes
    # With the new authority's certificate it trusts the nodes, so it is they who refuse.
    site.workstation.run("cp -f kibubu/certificates/ca.crt former")
    assert site.workstation.call("kibubu --cluster former/cluster.toml status --check")[0]
    site.audit()
    site.await_texts(site.paid())


def growth(site: Site) -> None:
    with site.load(), site.page("growth.md") as page:
        page.follow()
    assert all(_archive_of(host) for host in site.hosts)


def _archive_of(host) -> set[str]:
    return {path.name for path in host.path("/var/lib/kibubu/node/ledger/archive").glob("*.parquet")}


def backups(site: Site) -> None:
    """One copy is restored twice, each time after further payments: on the same hosts, then on three new ones."""
    site.workstation.run(
        "kibubu verify"
    )  # It has each node write a checkpoint, so the copy holds every payment so far.
    kept, archive = len(site.paid()), _archive_of(site.host1)
    with site.page("backups.md") as page:
        page.follow("Back up the keys separately")
        _look_at_the_copy(site)
        _pay_a_while(site)
        assert "The ledger of host1 continues until" in page.follow()
    _pay_a_while(site)
    given_up = site.paid()[kept:]
    _restore_on_new_hosts(site)
    _pay_a_while(site)
    site.audit(given_up)
    site.workstation.run("kibubu verify")
    assert [_archive_of(host) for host in site.hosts] == [archive] * 3


def _restore_on_new_hosts(site: Site) -> None:
    """Nothing is left but the store, and the keys in the safe."""
    with ThreadPoolExecutor() as pool:
        for step in (Machine.destroy, Machine.power_on):
            list(pool.map(step, site.hosts))
    site.workstation.run("rm -rf /home/engineer/{kibubu,.local}", "root")
    site.workstation.run("tar -xzf ~/kibubu-keys-*.tar.gz")
    for section in ("Install the program", "Install the bundles"):
        site.page("install.md").follow_only(section)
    site.page("backups.md").follow_only("Enable the timer")
    code, shown = site.host2.call("kibubu backups restore --join")  # too early: it would be the first restore again
    assert (code, "could issue receipt codes twice" in shown) == (1, True), shown
    site.page("backups.md").follow_only("Restore")


_S3_SERVER = """
export PYTHONPATH=/media/libraries S3_IGNORE_SUBDOMAIN_BUCKETNAME=true
python3 -m moto.server -H services -p 9000 &> /srv/s3.log &
until curl -s http://services:9000/moto-api/ > /dev/null; do kill -0 $!; sleep 0.2; done
"""


def _look_at_the_copy(site: Site) -> None:
    (copy,) = json.loads(site.host3.run("kibubu backups list --output json"))["copies"]
    assert site.metric(site.host1, 7113, "kibubu_backup_checked_position") == copy["position"]
    assert site.metric(site.host3, 7113, "kibubu_backup_checked_position") < copy["position"]
    listed = site.host3.run(f"set -a; . /etc/kibubu/backup.env; restic --no-cache --quiet ls {copy['id']}")
    names = {line.rpartition("/")[2] for line in listed.splitlines() if line.startswith("/")}
    assert names - {"archive"} == {"data.mdb", "manifest.json", *_archive_of(site.host1)}
    site.on_each_host("systemctl is-active kibubu-backup.timer")


def _pay_a_while(site: Site) -> None:
    before = len(site.paid())
    site.leader()
    with site.load():
        pass
    site.await_texts(site.paid()[before:])


_BREAKER = 'kibubu_connector_breaker_open{partner="africastalking"}'
_STORES = """
redis-server --bind services --requirepass password-of-your-redis --save '' --daemonize yes
useradd --create-home postgres
runuser -u postgres -- bash -es <<'END'
cd; PATH=$(ls -d /usr/lib/postgresql/*/bin | tail -1):$PATH
initdb --no-sync data
echo 'host all all samenet scram-sha-256' >> data/pg_hba.conf
pg_ctl -D data -l log -o '-h services -k /tmp -c fsync=off' start
psql -h /tmp -c "CREATE USER console PASSWORD 'password-of-your-database'" -c 'CREATE DATABASE console OWNER console'
END
"""


def services(site: Site) -> None:
    """Afterwards, the host with the new services is killed. All its services must return when it boots."""

    def monitored_until_s() -> float:
        return min(site.metric(host, 7173, "kibubu_review_compliance_timestamp_seconds") or 0 for host in consoles)

    consoles = (site.host2, site.host3)
    site.services.run(_STORES)
    with site.load(dials_may_fail=True), site.page("services.md") as page:
        page.follow()
        site.host3.run("rm -rf /var/backups/kibubu-console")  # Only a cluster of this version has it already.
        site.page("install.md").follow_only("Back up the console")
        site.host2.power_off()
        site.host2.power_on()
        until(monitored_until_s, "the consoles")
        started_s = time.time()  # Until a worker has run, the metric is the time at which its console started.
        until(lambda: monitored_until_s() > started_s, "the compliance worker")
        until(lambda: site.metric(site.host2, 7146, _BREAKER) == 0, "the connector")
    site.check_sandboxes()
    site.audit()
    assert int(site.services.run("redis-cli -h services -a password-of-your-redis --no-auth-warning dbsize")) > 2
    stored = site.host3.run("set -a; . /etc/kibubu/console-backup.env; restic --no-cache --no-lock ls latest")
    assert "/console.sqlite" in stored


PAGES = (install, watching, replace, keys, growth, backups)
