"""Runs the read-only checks of `kibubu doctor` on a cluster or this host, such as whether a customer can pay now.

No check changes the cluster. Each finding that is not ok says what to do.
"""

from __future__ import annotations

import stat
import time
import tomllib
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

from cryptography import x509
from kibubu.admin.v1.admin_pb2 import GetStatusResponse
from kibubu.config.v1 import config_pb2
from kibubu.ledger.v1 import ledger_pb2

from cluster.host import checking, releases
from cluster.host.bundle import installed
from cluster.host.certificate_signing import broken_rule, ends_soon
from cluster.host.checking import OK, PROBLEM, WARNING, Finding, or_ok
from cluster.host.metric_checks import Process, findings_of, scrape
from cluster.host.plan import Plan, profile_of_cluster
from cluster.host.services import SERVICES
from cluster.operations import documents
from cluster.profile.reading import TARIFF_TABLES, Profile
from cluster.setup.config_files import CERTIFIED
from cluster.setup.initial_data import REIMBURSEMENTS, look_up
from kibubu_client.currencies import CURRENCIES
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.access.certificate_authority import trusted
from kibubu_shared.admin.access.certificates import tls_paths
from kibubu_shared.admin.calls import Caller, all_items, ask_leader, operator_caller, operator_tls
from kibubu_shared.admin.layout import CONNECTORS, EDGE, FRAUD, OPERATOR, PROMETHEUS, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import node_statuses, setting_lines, wait_for_healthy_nodes
from kibubu_shared.admin.vocabulary import AccountKind
from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.settings import setting_digest
from node.ledger.columns import AccountFlag

_ESSENTIAL = ("send_money", "cash_in", "cash_out")
_USUAL = ("pay_till", "pay_bill")
_ACCOUNTS = {"buy_airtime": "airtime", "send_to_unregistered": "vouchers", "remittance": "liquidity"}
_WITH_TERMS = ("savings", "overdraft", "standing_orders")
_ROUTES = {"airtime": "airtime", "utilities": "billers", "other_wallets": "wallets", "bank_transfers": "banks"}
_APPLY = "run `kibubu profile apply`, and have its proposals approved"
_GRACE_S = 1.0  # Trouble of the nodes that ends within this time is not reported.
_Statuses = Mapping[str, GetStatusResponse | None]


class ServiceChecks:
    def __init__(self, caller: Caller, currency: str, profile: Profile | None) -> None:
        self._caller, self._currency, self._profile = caller, currency, profile
        self._ledger, self._products = CURRENCIES[currency].number, profile.products if profile else ()

    def findings(self, *, routes_airtime: bool) -> list[Finding]:
        """`routes_airtime` says whether the nodes send airtime purchases to partners. Raises KibubuError."""
        tariff = ask_leader(self._caller, config_pb2.GetTariffRequest(currency=self._currency))
        priced = [table.kind for table in tariff.tables if not table.is_commission]
        products = [one for one in self._products if one != "airtime" or routes_airtime]
        payments = [*self._prices(priced), *self._accounts(tariff, priced), *self._terms(products), *self._rates()]
        payments = or_ok(payments, "payments", f"{len(priced)} kinds have a price in {self._currency} today")
        if "buy_airtime" in priced and not routes_airtime:
            remedy = "unless a program of your own delivers it, set `airtime.provider`: docs/operate/airtime.md"
            payments.append(Finding(WARNING, "payments", "airtime is charged, but sent to no partner", remedy))
        registration = or_ok(self._registration(), "registration", "a customer can register, and deposit at an agent")
        return [*registration, *payments, self._protection()]

    def _protection(self) -> Finding:
        if not self._in_force("protection"):
            text = "is off: customers cannot report fraud, and unusual payments do not wait"
            if self._profile and "protection" in self._profile.documents:
                return Finding(WARNING, "protection", text, f"check `protection.effective` in the profile, {_APPLY}")
            return Finding(WARNING, "protection", text, "turn the controls on: docs/staff/protection.md")
        (fund,) = look_up(self._caller, [("system", f"{self._currency}/{REIMBURSEMENTS}")], self._ledger)
        amount = CURRENCIES[self._currency].text(fund.credits_posted_minor - fund.debits_posted_minor)
        return Finding(OK, "protection", f"its document is in force, and {amount} is set aside for reimbursements")

    def _registration(self) -> Iterator[Finding]:
        rules = self._content("customers", self._currency)
        is_self_service = bool(rules.get("self_registration_tier"))
        remedy = "load the documents `tiers` and `customers`: docs/concepts/customers.md"
        remedy = f"check [customers] in the profile, {_APPLY}" if self._profile else remedy
        # The node accepts this document only if the tiers that it names exist.
        if not (rules.get("tier_by_id") and (is_self_service or rules.get("agent_registrations_day_max") != 0)):
            yield Finding(PROBLEM, "registration", f"nobody can register in {self._currency}", remedy)
        elif not rules.get("default_tier"):
            text = "a customer whom staff register without a tier has no limits"
            yield Finding(WARNING, "registration", text, "set `default_tier` in the document `customers`")
        rows = ask_leader(self._caller, ledger_pb2.GetTrialBalanceRequest(ledgers=[self._ledger])).rows
        if not any(row.kind == AccountKind.AGENT and row.credits_minor > row.debits_minor for row in rows):
            remedy = "run `kibubu account open agent`, and issue float: docs/operate/hosts/install.md"
            yield Finding(WARNING if is_self_service else PROBLEM, "registration", "no agent has float", remedy)

    def _prices(self, priced: Collection[str]) -> Iterator[Finding]:
        remedy = f"check [tariff] in the profile, {_APPLY}" if self._profile else "run `kibubu tariff load FILE`"
        if not priced:
            text = f"no tariff in {self._currency} is in force today, so every payment is refused"
            yield Finding(PROBLEM, "payments", text, remedy)
            return
        levels = dict.fromkeys(_ESSENTIAL, PROBLEM)
        if self._profile is None:
            levels |= dict.fromkeys(_USUAL, WARNING)
        else:
            disabled = {kind for name, kinds in TARIFF_TABLES.items() if name not in self._products for kind in kinds}
            for kind, table in self._profile.documents["tariff"].items():
                if isinstance(table, dict) and "bands" in table and kind not in disabled:
                    levels[kind] = PROBLEM
        for kind, level in levels.items():
            if kind not in priced:
                yield Finding(level, "payments", f"{kind} has no price today, so it is refused", remedy)

    def _accounts(self, tariff: config_pb2.GetTariffResponse, priced: Collection[str]) -> Iterator[Finding]:
        names = ["issuance", "fees", "excise", *(name for kind, name in _ACCOUNTS.items() if kind in priced)]
        names += ["commissions"] * any(table.is_commission for table in tariff.tables)
        of_taxes = {tax.account for tax in tariff.taxes}
        handles = sorted({f"{self._currency}/{name}" for name in names} | of_taxes)
        found = look_up(self._caller, [("system", handle) for handle in handles], self._ledger)
        if missing := [handle for handle, one in zip(handles, found, strict=True) if not one.account_number]:
            remedy = _APPLY if self._profile else "finish `kibubu host begin`, or run `kibubu account open`"
            if any("/tax-" in handle for handle in missing):
                open_tax = "open each tax account with `kibubu tariff open-tax`"
                remedy = open_tax if all("/tax-" in handle for handle in missing) else f"{remedy}; {open_tax}"
            yield Finding(PROBLEM, "payments", f"system accounts are missing: {', '.join(missing)}", remedy)
        for handle, one in zip(handles, found, strict=True):
            if one.flags & (AccountFlag.FROZEN | AccountFlag.CLOSED):
                text = f"system:{handle} is frozen or closed, so the payments that use it are refused"
                yield Finding(PROBLEM, "payments", text, "if it is frozen, run `kibubu account unfreeze`")
            elif handle in of_taxes and one.account_number and one.kind != AccountKind.EXCISE_DUTY:
                text = f"system:{handle} is not of kind excise_duty, so taxed payments are refused"
                yield Finding(PROBLEM, "payments", text, "name another account for this tax in the tariff")

    def _terms(self, products: Collection[str]) -> Iterator[Finding]:
        for product in products:
            if product in _WITH_TERMS and not self._in_force(product):
                yield Finding(PROBLEM, "payments", f"{product} is enabled, but has no terms in force", _APPLY)
            elif product in _ROUTES and not self._in_force("rails").get(_ROUTES[product]):
                remedy = "add a partner (docs/operate/connector.md), or remove it from the profile's `products`"
                yield Finding(PROBLEM, "payments", f"{product} is enabled, but has no route to a partner", remedy)

    def _rates(self) -> Iterator[Finding]:
        rates, remedy = self._listed("rates"), "load a current rate with `kibubu document put rates`"
        if not rates and "remittances" in self._products:
            yield Finding(PROBLEM, "payments", "remittances are enabled, but there is no exchange rate", remedy)
        for rate in rates:
            if 0 < self._content("rates", rate.key).get("age_s_max", 0) < time.time() - rate.timestamp_ns / 1e9:
                yield Finding(PROBLEM, "payments", f"the rate {rate.key} is too old to price a remittance", remedy)

    def _in_force(self, kind: str) -> dict[str, Any]:
        """Return the dated document that applies now. Its key ends with the time at which it takes effect."""
        now = f"{self._currency}/{time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime())}"
        keys = [one.key for one in self._listed(kind) if one.key <= now]
        return self._content(kind, max(keys)) if keys else {}

    def _listed(self, kind: str) -> list[config_pb2.Document]:
        listed = all_items(self._caller, config_pb2.ListDocumentsRequest(kind=kind), "documents")
        return [one for one in listed if one.key.startswith(self._currency)]

    def _content(self, kind: str, key: str) -> dict[str, Any]:
        answer = ask_leader(self._caller, config_pb2.GetDocumentRequest(kind=kind, key=key))
        return tomllib.loads(answer.document.body.decode())


def of_host(root: Path) -> list[Finding]:
    """Return the findings of `kibubu host check`, and those of this host's running services. Raises HostError."""
    found, manifest, own = checking.check(root), installed(root), []
    for service in manifest.own_services() if manifest else ():
        if address := releases.configuration_of(service, root).get("listen", {}).get("metrics"):
            remedy = f"read `kibubu logs {service.name}`, then run `systemctl start {service.user}`"
            own.append(Process(service.name, str(address), remedy))
    return [*found, *findings_of(scrape(own), is_whole_cluster=False)]


def of_local_cluster(layout: Layout) -> list[Finding]:
    essential = (*layout.node_ids, FRAUD, EDGE, CONNECTORS)
    watched = [
        Process(name, layout.metrics_address(name), f"read `kibubu logs {name}`, then run `kibubu up`")
        for name in layout.services
        # `kibubu up` may leave the other services out, and `kibubu down` removes their process files.
        if name != PROMETHEUS and (name in essential or layout.pid_file(name).exists())
    ]
    is_running = any(processes.find_process(layout.pid_file(name)) for name in layout.services)
    found = [
        *or_ok(checking.own_clock(), "clock", "synchronised"),
        *checking.check_disk(layout.home / "data", checking.RESERVE_MIB_DEFAULT),
        *or_ok(_certificates(layout), "certificates", f"those in {layout.certificates} are valid"),
        *or_ok(_key_files(layout), "keys", "present, and closed to other users"),
    ]
    if not is_running:
        text = "none is running, so backups, providers and settings were not checked"
        return [*found, Finding(PROBLEM, "processes", text, "run `kibubu up`")]
    return [*found, *_of_nodes(layout), *findings_of(scrape(watched), is_whole_cluster=True)]


def of_remote_cluster(layout: Layout, plan: Plan | None) -> list[Finding]:
    found = [*or_ok(_certificates(layout), "certificates", "yours is valid"), *_of_nodes(layout)]
    if plan is None:
        text = "clocks, jobs, workers, sessions, backups, providers and the hosts' certificates were not checked"
        return [*found, Finding(WARNING, "processes", text, "pass --plan, or run `kibubu doctor` on each host")]
    watched = [
        Process(
            f"{service.name} on {host}", plan.address(host, service.name, "metrics"),
            f"run `kibubu doctor` and `kibubu logs {service.name}` on {host}",
        )
        for host, service in plan.processes()
    ]  # fmt: skip
    found += [
        Finding(WARNING, "processes", f"no host runs the {SERVICES[name].title}", f"add `{name}` to a host in the plan")
        for name in ("fraud", "edge", "sms", "review")
        if not plan.hosts_of(name)
    ]
    clocks = {host: plan.address(host, "node", "metrics") for host in plan.hosts_of("node")}
    found += or_ok(checking.clocks_apart(clocks), "clock", "agrees with that of every node that answers")
    return [*found, *findings_of(scrape(watched), is_whole_cluster=True, unprotected=PROBLEM)]


def _certificates(layout: Layout) -> Iterator[Finding]:
    """Check the certificates of a local cluster's processes, and that of the person who calls."""
    authorities = trusted(layout.certificates)
    remedy = "run `kibubu up`" if layout.is_local else "run `kibubu host make`, and take your new folder from staff/"
    holders = {operator_tls(layout).cert: (OPERATOR, layout.person)}
    if layout.is_local:
        holders |= {tls_paths(layout.certificates, *one).cert: one for one in CERTIFIED}
    for path, (role, name) in holders.items():
        try:
            chain = x509.load_pem_x509_certificates(path.read_bytes())
        except OSError, ValueError:
            yield Finding(PROBLEM, "certificates", f"{path} cannot be read", f"remove it, and {remedy}")
            continue
        if rule := broken_rule(chain, authorities, role, name):
            yield Finding(PROBLEM, "certificates", f"{path} {rule}", f"if the clock is right, remove it, and {remedy}")
        elif ends_soon(chain[0]):
            yield Finding(WARNING, "certificates", f"{path} expires on {chain[0].not_valid_after_utc:%F}", remedy)
    if all(map(ends_soon, authorities)):
        renewal = "run `kibubu down` and `kibubu up`" if layout.is_local else "see docs/operate/hosts/keys.md"
        yield Finding(WARNING, "certificates", "the CA certificate expires soon", renewal)


def _key_files(layout: Layout) -> Iterator[Finding]:
    for path in (layout.pin_key_file, layout.master_key_file, layout.session_key_file):
        if not path.exists():
            remedy = "restore it from your copy of the keys; if this cluster has never had it, run `kibubu up`"
            yield Finding(PROBLEM, "keys", f"{path} is missing", remedy)
        elif (mode := stat.S_IMODE(path.stat().st_mode)) & 0o077:
            yield Finding(PROBLEM, "keys", f"{path} is open to other users ({mode:04o})", f"chmod 400 {path}")


def _of_nodes(layout: Layout) -> list[Finding]:
    try:
        with operator_caller(layout) as caller:
            problems = wait_for_healthy_nodes(layout, caller, _GRACE_S)
            statuses = node_statuses(layout, caller)
            is_watching = not problems and documents.read_fraud_mode(caller) == documents.WATCH
    except (KibubuError, OSError, ValueError) as error:
        return [Finding(PROBLEM, "nodes", f"cannot be asked: {error}", "check your certificate, and `kibubu status`")]
    remedy = "if it stays, see docs/operate/troubleshooting.md; restart no other node meanwhile"
    nodes = [Finding(PROBLEM, "nodes", problem.text, remedy) for problem in problems]
    remedy = "correct the configuration, and restart that node"
    settings = [Finding(PROBLEM, "settings", line, remedy) for line in setting_lines(statuses)]
    if is_watching:
        text = "the fraud model only watches, and stops no payment"
        settings.append(Finding(WARNING, "settings", text, "once you trust its scores, run `kibubu fraud mode decide`"))
    if not any(statuses.values()):
        return nodes
    return [
        *or_ok(nodes, "nodes", "all are healthy, and follow one leader"),
        *or_ok(settings, "settings", "the same on every node that answers"),
        *(() if layout.is_local else _disks(statuses)),
        *_of_service(layout, statuses),
    ]


def _of_service(layout: Layout, statuses: _Statuses) -> list[Finding]:
    providers = {status.settings.get("airtime.provider") for status in statuses.values() if status}
    try:
        with operator_caller(layout) as caller:
            checks = ServiceChecks(caller, layout.currency, profile_of_cluster(layout))
            return checks.findings(routes_airtime=setting_digest("connectors") in providers)
    except (KibubuError, ConfigError) as error:
        text = f"registration and prices were not checked: {error}"
        return [Finding(PROBLEM, "payments", text, "correct that, and run `kibubu doctor` again")]


def _disks(statuses: _Statuses) -> Iterator[Finding]:
    for node_id, status in statuses.items():
        if status is not None and status.storage_free_bytes:  # Release 0.1.0 does not report it.
            folder = f"the data folder of {node_id}"
            yield checking.check_room(folder, status.storage_free_bytes, checking.RESERVE_MIB_DEFAULT)
