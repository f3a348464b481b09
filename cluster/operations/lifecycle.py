"""Starts and stops a whole local cluster. `up` is idempotent, and `down` stops only what `up` started."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import ThreadPoolExecutor

from cluster.operations import credentials, documents
from cluster.operations.profiles import apply_profile, preview_profile
from cluster.packages import ensure_packages
from cluster.profile.files import profile_of_home
from cluster.profile.reading import Profile, ProfileError
from cluster.setup import demo, edges, initial_data, products, sandbox
from cluster.setup.config_files import operator_settings, prepare
from cluster.setup.initial_data import has_document, wait_until_encrypting
from kibubu_client.channels import NODE
from kibubu_client.errors import InvalidRequestError, KibubuError
from kibubu_client.operator import current_operator
from kibubu_shared.admin.access.certificate_authority import CertificateError, roles_are_proved
from kibubu_shared.admin.access.certificates import renew_authority, require_server_roles, tls_paths
from kibubu_shared.admin.access.console_users import ConsoleUserError
from kibubu_shared.admin.calls import Caller, operator_caller
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.layout import (
    API,
    CURRENCY,
    EDGE,
    FRAUD,
    GRAFANA,
    NODE_IDS,
    OPERATOR,
    PROMETHEUS,
    REVIEW,
    SIMULATOR,
    SMS,
    Layout,
)
from kibubu_shared.admin.nodes import health, processes
from kibubu_shared.admin.nodes.services import ClusterError, start_service
from kibubu_shared.admin.progress import Say
from kibubu_shared.process import extras
from ussd_edge.menu.layouts import Layout as MenuLayout
from ussd_edge.menu_config import check_menu

HEALTHY_TIMEOUT_S = 180.0  # the first start compiles the kernels; later ones load them from the cache
SEED_DEADLINE_S = 30.0
SETTLE_TIMEOUT_S = 10.0  # The cluster already works by then, so remaining problems are only reported.
_LEDGER_FOLDERS = ("ledger", "snapshots")  # a restored ledger is in the second until its node starts


def up(
    layout: Layout,
    say: Say,
    *,
    with_prometheus: bool = True,
    with_sms: bool = True,
    with_api: bool | None = None,
    seed: bool = True,
    empty: bool = False,
    with_simulator: bool = False,
) -> None:
    """Start all processes of a local cluster, wait until they are healthy, and seed the ledger.

    `with_sms` also starts the SMS outbox and the console, which payments do not depend on. `with_api` starts the API
    edge and a demo's sandbox; None means the same as `with_sms`. For `empty`, see `begin_ledger`. With
    `with_simulator`, a new demo gets a connector and a simulator of all outside partners, also on later starts.
    """
    if advice := extras.lacking(*extras.OF_LOCAL_CLUSTER):
        raise ClusterError(advice)
    has_ledger = any((layout.data_dir(node_id) / name).exists() for node_id in NODE_IDS for name in _LEDGER_FOLDERS)
    is_new_demo = seed and not empty and not layout.data_dir(NODE_IDS[0]).exists()
    if not running(layout):
        with contextlib.suppress(CertificateError):  # There is no CA yet, or its key is kept elsewhere.
            renew_authority(layout.certificates)
    # Only a cluster without any data changes its provider. A single node may just have lost its disk.
    if layout.is_new:
        layout.simulator_secret_file.unlink(missing_ok=True)
        if is_new_demo and with_simulator:
            edges.switch_on_simulator(layout)
    profile = profile_of_home(layout)
    prepare(layout, say)
    if profile and seed and has_ledger:
        _check_with_ledger(layout, profile, say)
    if layout.has_simulator:
        edges.prepare_simulator(layout, say)
    prometheus = with_prometheus and _prometheus_program(say) is not None
    left_out = ({PROMETHEUS} if not prometheus else set()) | ({SMS, REVIEW} if not with_sms else set())
    # Only the ledger records whether it has a sandbox. The edge starts together with the nodes, using a best guess.
    with_api = with_sms if with_api is None else with_api
    if not (with_api and _prepare_api_edge(layout, say, with_sandbox=is_new_demo or edges.has_sandbox(layout))):
        left_out.add(API)
    # The USSD edge caches the list of products, so it starts only after a new ledger has them.
    late = [EDGE] if seed and not has_ledger else []
    names = [name for name in layout.services if name not in left_out and name not in late]
    _start_services(layout, names, say)
    _refuse_paused_nodes(layout)
    with operator_caller(layout, deadline_s=SEED_DEADLINE_S) as caller:
        checks = health.checks(layout, caller, prometheus=prometheus, sms=with_sms)
        late_checks = {name: checks.pop(name) for name in late}
        wait_for_services(layout, names, checks)
        if not has_ledger and not wait_until_encrypting(caller):
            say("personal data is not encrypted yet, because the nodes do not all have the same master key")
        if seed and profile:
            begin_with_profile(caller, profile, say, empty=empty)
        elif seed:
            begin_ledger(caller, empty=empty)
        if seed and REVIEW in names and demo.is_there(caller):
            _begin_demo_logins(layout, caller, say)
        if API in names:
            _finish_api_edge(layout, caller, say, seed=seed)
        if seed and layout.has_simulator and demo.is_there(caller):
            _seed_products(layout, caller, profile)
        _start_services(layout, late, say)
        wait_for_services(layout, late, late_checks)
        for problem in health.wait_for_healthy_nodes(layout, caller, SETTLE_TIMEOUT_S):
            say(str(problem))
    _demand_roles_once_proved(layout, say)


def _start_services(layout: Layout, names: Collection[str], say: Say) -> None:
    for name in names:
        if start_service(layout, name):
            say(f"started {name}")


def _seed_products(layout: Layout, caller: Caller, profile: Profile | None) -> None:
    products.seed_partners(layout, caller)
    if not profile:
        products.seed_qr_codes(caller, menu_of(layout).poster_keys())
        products.seed_savings_and_orders(caller)
        products.seed_overdraft(caller)


def _refuse_paused_nodes(layout: Layout) -> None:
    for node_id in filter(lambda name: processes.is_paused(layout.pid_file(name)), NODE_IDS):
        raise ClusterError(f"{node_id} is paused: `{command_name()} resume {node_id}`")


def _check_with_ledger(layout: Layout, profile: Profile, say: Say) -> None:
    """Have the leader check the profile before an edge starts with it. A refusal stops what was started for this."""
    _refuse_paused_nodes(layout)
    started = [name for name in (FRAUD, *NODE_IDS) if start_service(layout, name)]
    try:
        with operator_caller(layout, deadline_s=SEED_DEADLINE_S) as caller:
            probes = health.checks(layout, caller, prometheus=False)
            wait_for_services(layout, NODE_IDS, {name: probes[name] for name in (*NODE_IDS, "leader")})
            preview_profile(profile, caller, lambda _: None)
    except ProfileError as error:
        for name in reversed(started):
            processes.stop(layout.pid_file(name))
        starts = "; ".join(f"{command_name()} start {name}" for name in started if name in NODE_IDS)
        advice = f" `{command_name()} profile apply` needs running nodes: {starts}" if starts else ""
        raise ProfileError(f"{error}\nThe ledger and the configuration are as before.{advice}") from error
    for name in started:
        say(f"started {name}")


def menu_of(layout: Layout) -> MenuLayout:
    return check_menu(operator_settings(layout, EDGE), current_operator().brand)


def begin_ledger(caller: Caller, *, empty: bool) -> None:
    """Create the initial accounts of a cluster without a profile."""
    is_foreign = initial_data.first_currency(caller) not in ("", CURRENCY)
    if is_foreign and not initial_data.has_system_accounts(caller, CURRENCY):
        raise ClusterError(f"this ledger is not in {CURRENCY}, so it needs its profile: `kibubu up --profile FILE`")
    if _begin_as_demo(caller, empty=empty):
        demo.seed(caller)
    else:
        initial_data.seed_system_accounts(caller)


def begin_with_profile(caller: Caller, profile: Profile, say: Say, *, empty: bool) -> None:
    """Apply the profile. The demo's customers get the tier of the usual ID."""
    customers, had_overdraft = profile.documents["customers"], has_document(caller, "overdraft")

    def seed() -> None:
        if _begin_as_demo(caller, empty=empty):
            tier = next(iter(customers.get("tier_by_id", {}).values()), customers["default_tier"])
            demo.seed_in_country(caller, tier)

    apply_profile(profile, caller, say, seed=seed)
    if not had_overdraft and has_document(caller, "overdraft") and demo.is_there(caller):
        with contextlib.suppress(InvalidRequestError):  # The terms may begin on a later day.
            products.give_overdraft_limits(caller, profile.documents["overdraft"]["limit_max_minor"])


def _begin_as_demo(caller: Caller, *, empty: bool) -> bool:
    """Set a new ledger's fraud mode, and return whether the ledger is a demo.

    A ledger that started without demo customers never gets them, because a later `kibubu up` must not add accounts with
    a publicly known PIN to a real ledger.
    """
    has_begun, has_demo = initial_data.has_system_accounts(caller, current_operator().currency), demo.is_there(caller)
    if not has_begun and not has_demo:
        documents.change_fraud_mode(caller, documents.WATCH if empty else documents.DECIDE, OPERATOR)
    return has_demo or not (empty or has_begun)


def _begin_demo_logins(layout: Layout, caller: Caller, say: Say) -> None:
    try:
        credentials.seed_demo_users(layout, caller)
    except (KibubuError, CertificateError, ConsoleUserError) as error:
        say(f"console: demo logins are left out: {error}")


def _prepare_api_edge(layout: Layout, say: Say, *, with_sandbox: bool) -> bool:
    """Write the API edge's configuration, and stop the edge if it changed.

    Return False if no certificate can be issued.
    """
    try:
        if edges.prepare_api_edge(layout, say, with_sandbox=with_sandbox):
            processes.stop(layout.pid_file(API))
    except CertificateError as error:
        say(f"{'sandbox' if with_sandbox else API}: left out, since it has no certificate: {error}")
        return False
    return True


def _finish_api_edge(layout: Layout, caller: Caller, say: Say, *, seed: bool) -> None:
    if seed:
        _prepare_api_edge(layout, say, with_sandbox=begin_sandbox(caller, say))
        start_service(layout, API)
    wait_for_services(layout, [API], {API: lambda: health.answers_http(f"http://{layout.api_edge_address}/livez")})


def begin_sandbox(caller: Caller, say: Say) -> bool:
    """Seed the sandbox of a demo ledger, and return whether it exists.

    A failure, as with older nodes, is only reported.
    """
    if not demo.is_there(caller):
        return False
    try:
        sandbox.seed(caller, say)
    except (KibubuError, demo.SeedError) as error:
        is_older = str(error).startswith("unimplemented")
        say(f"sandbox: left out: {'restart the nodes, which run an older release' if is_older else error}")
        return False
    return True


def _demand_roles_once_proved(layout: Layout, say: Say) -> None:
    """Make clients verify server roles, once every server presents a certificate that names its role.

    Certificates of release 0.1.0 lack the role, and `prepare` has replaced them. A process of that release presents the
    new one after a restart; later releases do so immediately.
    """
    if roles_are_proved(layout.certificates):
        return
    tls = tls_paths(layout.certificates, "operator", OPERATOR)
    servers = {address: (node_id, NODE) for node_id in NODE_IDS for address in layout.addresses(node_id)[:2]}
    servers[layout.fraud_address] = (FRAUD, FRAUD)
    silent = sorted({name for address, (name, role) in servers.items() if not health.proves_role(address, role, tls)})
    if silent:
        say(f"certificates: restart {', '.join(silent)}; `kibubu up` then makes callers check the roles of servers")
        return
    require_server_roles(layout.certificates)
    say("certificates: from now on, each process checks the role of the servers that it calls")


def start_node(layout: Layout, caller: Caller, node_id: str) -> bool:
    """Start a node and wait until it answers, with or without a leader. Return False if it was already running.

    A running node is not waited for, because it may be paused.
    """
    started = start_service(layout, node_id)
    if started:
        address = layout.api_address(node_id)
        wait_for_services(layout, [node_id], {node_id: lambda: health.node_status(caller, address) is not None})
    return started


def wait_for_services(layout: Layout, names: Collection[str], wanted: Mapping[str, Callable[[], bool]]) -> None:
    """Wait for all checks to pass. Raises ClusterError on a timeout, or if one of the services in `names` exits."""
    problems = health.wait_healthy(
        wanted,
        HEALTHY_TIMEOUT_S,
        lambda name: name in names and processes.find_process(layout.pid_file(name)) is None,
    )
    if problems:
        raise ClusterError(_explain(layout, problems))


def _explain(layout: Layout, problems: dict[str, str]) -> str:
    parts = []
    for name, reason in problems.items():
        parts.append(f"{name}: {reason}")
        if name in layout.services:
            parts.append(f"  the end of {layout.log_file(name)}:\n{processes.log_tail(layout.log_file(name))}")
    return "\n".join(parts)


def _prometheus_program(say: Say) -> str | None:
    for line in ensure_packages():
        say(line)
    return shutil.which("prometheus")


def down(layout: Layout, say: Say) -> int:
    """Stop the running services, and return their number. Those that no other service depends on stop together."""
    in_turn = [SIMULATOR, *reversed(NODE_IDS), FRAUD]
    together = [name for name in (GRAFANA, *reversed(layout.services)) if name not in in_turn]
    with ThreadPoolExecutor(len(together)) as pool:
        stopping = {name: pool.submit(processes.stop, layout.pid_file(name)) for name in together}
    stopped = 0
    for name in (*together, *in_turn):
        if stopping[name].result() if name in stopping else processes.stop(layout.pid_file(name)):
            say(f"stopped {name}")
            stopped += 1
    return stopped


def running(layout: Layout) -> list[str]:
    return [name for name in layout.services if processes.find_process(layout.pid_file(name)) is not None]
