"""An operator's site: three hosts, the engineer's workstation, the providers, and customers who pay."""

import json
import os
import re
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import msgspec

from tests.hosts.inside.customers import OPENING_MINOR, PHONES, currency_in
from tests.hosts.inside.providers import SMS_PORT
from tests.hosts.machines import HOSTS, PYTHON, SERVICES, WORKSTATION, Machine
from tests.hosts.manual import Page

WAIT_S_MAX = 180
_CUSTOMERS = "~/.local/opt/kibubu/bin/python /media/test/customers.py"
_BY_THE_FRAUD_CHECK = ("payment_challenged", "held_for_review")
_LINES = msgspec.json.Decoder()
_LAST_LINES = 'for unit in /etc/systemd/system/kibubu-*.service; do journalctl -q -n 25 -u "${unit##*/}"; done'


def until(condition, what: str):
    end_s = time.monotonic() + WAIT_S_MAX
    while not (found := condition()):
        assert time.monotonic() < end_s, f"waited in vain for {what}"
        time.sleep(0.25)
    return found


def _lines(path: Path) -> list[dict]:
    """The whole ones: somebody may be writing."""
    return _LINES.decode_lines(path.read_bytes().rpartition(b"\n")[0]) if path.exists() else []


class Site:
    def __init__(self, room: Path) -> None:
        self.room, self.shelf = room, room / "environments"
        self.services, self.workstation = Machine(room, SERVICES), Machine(room, WORKSTATION)
        self.hosts = self.host1, self.host2, self.host3 = [Machine(room, name) for name in HOSTS]

    @property
    def home(self) -> Path:
        return self.workstation.path("/home/engineer")

    @property
    def phones(self) -> list[str]:
        return PHONES[currency_in(self.home)]

    def power_on(self) -> None:
        self.services.power_on()  # It has the network's switch.
        with ThreadPoolExecutor() as pool:
            list(pool.map(Machine.power_on, (self.workstation, *self.hosts)))
        self.services.run(f"{PYTHON} /media/test/providers.py &> /dev/null &")

    def bring_wheel(self, source: str, page: Page) -> None:
        """Put the wheel of the `checkout` or the `release` on the workstation, under the name that the page uses."""
        name = re.search(r"dist/(\S+\.whl)", "".join(block.script for block in page.left))[1]
        self.workstation.run(f"mkdir -p ~/dist; cp /media/environments/{source}/*.whl ~/dist/{name}")

    def page(self, name: str) -> Page:
        return Page(self.room, name)

    def on_each_host(self, script: str) -> list[str]:
        with ThreadPoolExecutor() as pool:
            return list(pool.map(lambda host: host.run(script), self.hosts))

    def check_sandboxes(self) -> None:
        """Assert that every service runs without privileges, has never crashed, and can write only to its folders."""
        for host in self.hosts:
            for service in host.run("ls -d /etc/kibubu/*/ | cut -d/ -f4").split():
                shown = host.run(f"systemctl show kibubu-{service} -p ActiveState,MainPID,NRestarts")
                unit = dict(line.split("=") for line in shown.splitlines())
                assert (unit["ActiveState"], unit["NRestarts"]) == ("active", "0"), (host.name, service, unit)
                process = host.path(f"/proc/{unit['MainPID']}")
                status = set((process / "status").read_text().splitlines())
                assert {"NoNewPrivs:\t1", "Seccomp:\t2", f"CapBnd:\t{0:016}"} <= status, (host.name, service)
                assert (process / "ns/user").readlink() != host.path("/proc/1/ns/user").readlink()
                assert os.statvfs(process / "root/var/lib").f_flag & os.ST_RDONLY
                assert not os.statvfs(process / f"root/var/lib/kibubu/{service}").f_flag & os.ST_RDONLY

    def metric(self, host: Machine, port: int, name: str) -> float | None:
        _, page = self.workstation.call(f"curl -sm 5 http://{host.name}.example.org:{port}/metrics")
        found = re.search(rf"^{re.escape(name)} (\S+)", page, re.MULTILINE)
        return float(found[1]) if found else None

    def leader(self) -> Machine:
        role = 'kibubu_raft_role{role="leader"}'
        return until(lambda: next((host for host in self.hosts if self.metric(host, 7113, role)), None), "a leader")

    def hand_lead_to(self, host: Machine) -> None:
        def leads() -> bool:
            if (leader := self.leader()) is not host:
                self.workstation.run(f"{_CUSTOMERS} hand-over {leader.name} {host.name}")
            return leader is host

        until(lambda: self.metric(host, 7113, "kibubu_raft_peers_connected") == 2, f"the node of {host.name}")
        until(leads, f"{host.name} to lead")

    def posts(self, port: int) -> list[dict]:
        return _lines(self.services.path(f"/srv/{port}.jsonl"))

    def answers(self) -> list[dict]:
        return _lines(self.home / "customers.jsonl")

    def paid(self) -> list[dict]:
        return [one for one in self.answers() if (one["kind"], one["status"]) == ("payment", "ok")]

    def open_accounts(self) -> None:
        self.workstation.run(f"{_CUSTOMERS} open")

    def await_payments(self, count: int = 5) -> None:
        wanted = len(self.paid()) + count
        until(lambda: len(self.paid()) >= wanted, "payments")

    def await_edges(self) -> None:
        before = len(self.answers())

        def all_answer() -> bool:
            return {one.get("host") for one in self.answers()[before:] if one["status"] == "ok"} >= set(HOSTS)

        until(all_answer, "a menu from each edge")

    @contextmanager
    def load(self, *, dials_may_fail: bool = False):
        """Payments are made before, during and after the block, and none may fail. A dial may where edges stop."""
        first = len(self.answers())
        (self.home / "paying").touch()
        with ThreadPoolExecutor() as pool:
            paying = pool.submit(self.workstation.run, f"{_CUSTOMERS} pay")
            try:
                self.await_payments()
                self.await_edges()
                first_dial = len(self.answers())
                yield
                self.await_payments()
                self.await_edges()
            finally:
                (self.home / "paying").unlink()
                paying.result()
                print(dict(Counter((one["kind"], one["status"]) for one in self.answers()[first:])))
        calls = [one for one in self.answers()[first:] if one["kind"] == "payment"]
        calls += [] if dials_may_fail else self.answers()[first_dial:]
        failed = [one for one in calls if one["status"] not in ("ok", *_BY_THE_FRAUD_CHECK)]
        assert not failed, failed

    def audit(self, given_up=()) -> None:
        """Each acknowledged payment has a receipt of its own that leads to it, and has moved its money once. Of those
        that a restore gave up, the receipts lead nowhere."""
        self.workstation.run(f"{_CUSTOMERS} audit")
        found, paid = json.loads((self.home / "audit.json").read_text()), self.paid()
        assert len({one["receipt"] for one in paid}) == len(paid), "a receipt was given twice"
        balances = dict.fromkeys(self.phones, OPENING_MINOR)
        for one in paid:
            assert found["ids"].get(one["receipt"]) == (None if one in given_up else one["id"]), one
            if one not in given_up:
                balances[one["payer"]] -= one["amount_minor"] + one["fee_minor"]
                balances[one["payee"]] += one["amount_minor"]
        assert found["balances"] == balances, f"the balances are {found['balances']}, not {balances}"
        print(f"audited: {len(paid)} payments, {len(given_up)} of them given up")

    def await_texts(self, payments) -> None:
        wanted = {(one[side], one["receipt"]) for one in payments for side in ("payer", "payee")}

        def sent() -> set[tuple[str, str]]:
            texts = [re.search(r"to=%2B(\d+)&message=(.*)", post["body"]) for post in self.posts(SMS_PORT)]
            return {(text[1], word) for text in texts for word in re.findall(r"[A-Z0-9]{10}", text[2])}

        try:
            until(lambda: wanted <= sent(), "both texts of each payment")
        except AssertionError as error:
            error.add_note(f"of {len(wanted)}, these are missing: {sorted(wanted - sent())}")
            raise

    def print_journals(self) -> None:
        for host in self.hosts:
            print(f"=== {host.name}", host.call(_LAST_LINES)[1], sep="\n")
