"""A cluster of release 0.1.0 becomes one of this version, under load."""

import hashlib
import shutil
from dataclasses import replace

from tests.hosts import software
from tests.hosts.sites import Site, until
from tests.install.environments import WARM_UP

_INSTALL = """
python3 -m venv /opt/kibubu/0.1.0
/opt/kibubu/0.1.0/bin/pip install /media/environments/kibubu-0.1.0-py3-none-any.whl
ln -s 0.1.0 /opt/kibubu/current
"""
_PYTHON = "/opt/kibubu/current/bin/python"
# That release keeps its kernels in the installation, and reads them only where it may write.
_OPEN_KERNELS = "chmod -R a+rwX /opt/kibubu/0.1.0/lib/*/site-packages/{node/ledger,fraud}/__pycache__"
_START = """
cd /etc/kibubu
for service in *; do
  useradd --system --user-group --home-dir / kibubu-$service
  mv $service/*.service /etc/systemd/system
  chown -R kibubu-$service: $service
  chmod -R go= $service
done
install -d -o kibubu-node -m 700 /var/lib/kibubu/node
install -o kibubu-node /dev/null /var/lib/kibubu/node/new-cluster
for service in *; do systemctl start kibubu-$service; done
"""


def compile_release(site: Site) -> None:
    """Once for all hosts, and under the path that they will use: its kernels know it."""
    software.prepare_release(site.shelf)
    script = "\n".join(WARM_UP.values())
    site.workstation.run(f"{_INSTALL}{_PYTHON} -c '{script}'\n{_OPEN_KERNELS}", "root")


def by_hand(site: Site) -> None:
    site.bring_wheels()
    install = site.page("install.md")
    install.run(install.left[0])
    plan = next(block for block in install.left if block.section == "Write the plan")
    install.run(replace(plan, script=plan.script.partition("kibubu host make")[0]))  # upgrade.md goes on from there
    site.workstation.run(f"{_PYTHON} /media/test/by_hand.py files")
    for host in site.hosts:
        shutil.copytree(site.workstation.path("/opt/kibubu"), host.path("/opt/kibubu"), symlinks=True)
        shutil.copytree(site.home / "by-hand" / host.name, host.path("/etc/kibubu"))
    site.on_each_host(_START)
    until(lambda: all(site.metric(host, 7113, "kibubu_raft_peers_connected") == 2 for host in site.hosts), "the nodes")
    site.leader()
    site.workstation.run(f"{_PYTHON} /media/test/by_hand.py accounts")


def upgrade(site: Site) -> None:
    def rules() -> list[float | None]:
        """None = the release, which has no such metric."""
        return [site.metric(host, 7113, "kibubu_rules_version") for host in site.hosts]

    with site.page("upgrade.md") as page:
        page.follow("From 0.1.0 only: write a plan for the existing cluster")
        with site.load(dials_may_fail=True):
            page.follow("Upgrade the first node")
            assert rules() == [1, None, None]
            site.hand_lead_to(site.host1)  # So the old nodes apply what a new leader writes.
            site.await_payments()
            page.follow("Roll back")
            assert rules() == [None, None, None]
            site.await_payments()
            page.follow("Upgrade all nodes")
            until(lambda: all(version > 1 for version in rules()), "the new rules")
            site.await_edges()
            page.follow("Upgrade the configuration and the other services")
            site.await_edges()
            page.follow("Add the master key")
            assert site.workstation.run("kibubu host keys ~/kibubu/plan.toml").count("master key") == len(site.hosts)
            page.follow("From 0.1.0 only: verify server roles")
            until(lambda: all(site.metric(host, 7153, "kibubu_checks_server_role") for host in site.hosts), "the roles")
            assert "the only way back is to restore" in page.follow()
            assert site.host1.run("readlink /opt/kibubu/current") == "0.2.0\n"
            _start_the_release_all_the_same(site)
    site.audit()
    site.await_texts(site.paid())


def _start_the_release_all_the_same(site: Site) -> None:
    host = site.host1

    def data() -> dict:
        files = [path for path in host.path("/var/lib/kibubu/node").rglob("*") if path.is_file()]
        return {path: hashlib.sha256(path.read_bytes()).digest() for path in files}

    host.run("systemctl stop kibubu-node; ln -sfn 0.1.0 /opt/kibubu/current")
    shutil.copyfile(site.home / "by-hand/host1/node/config.toml", host.path("/etc/kibubu/node/old.toml"))
    before = data()
    code, shown = host.call(f"timeout 120 {_PYTHON} -m node --config /etc/kibubu/node/old.toml", "kibubu-node")
    print(shown)
    assert code == 2
    assert "needs release 0.2.0 or later" in shown
    assert [path for path, _ in data().items() ^ before.items()] == []
    host.run("ln -sfn 0.2.0 /opt/kibubu/current; systemctl start kibubu-node")
    site.hand_lead_to(host)
