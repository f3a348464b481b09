"""A local cluster that release 0.3.0 has created, and whose processes can each run that release or this checkout."""

import re
import shutil
import subprocess
import time
from contextlib import contextmanager
from dataclasses import replace

from kibubu.admin.v1 import admin_pb2, admin_pb2_grpc

from cluster.chaos import shim
from cluster.harness.probes import wait_for
from cluster.operations import lifecycle
from cluster.packages import TEST_CACHE
from kibubu_client.country_clock import clock_of
from kibubu_client.proxies import open_cluster_url
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.layout import CURRENCY, FRAUD, NODE_IDS, PROJECT_ROOT, Launch, Layout, free_port_base
from kibubu_shared.admin.nodes import processes, services
from kibubu_shared.admin.nodes.health import find_leader, listens
from kibubu_shared.admin.nodes.services import process_environment, start_service
from tests.cluster.command import environment
from tests.simulation.platform import planted

RELEASE = "6e0427da"
WAIT_S_MAX = 60
_HOUR_NS = 3_600 * 10**9
_ERROR = re.compile(r"^\S+ \S+ (?:ERROR|CRITICAL) .*|^Traceback.*", re.MULTILINE)
_CANCELLED_STREAM = re.compile(
    r"^\S+ \S+ ERROR grpc\._cython\.cygrpc Exception not handled by _handle_exceptions in servicer method "
    r"\[/kibubu\.fraud\.v1\.FraudService/ScoreStream\] error=CancelledError < \S+ \S+\._schedule_rpc_coro\n"
    r"Traceback .*\n  File .*\._schedule_rpc_coro\nasyncio\.exceptions\.CancelledError\n",
    re.MULTILINE,
)


def errors_in(log, sidecar_stop=(0, 0)):
    """Return a log's errors. `sidecar_stop` is the range that the release's fraud sidecar wrote while it stopped.

    That sidecar ends its event loop without waiting for the nodes' streams. gRPC logs each stream that the loop then
    cancels, which is harmless and is left out.
    """
    start, end = sidecar_stop
    return _ERROR.findall(log[:start] + _CANCELLED_STREAM.sub("", log[start:end]) + log[end:])


def _release_sources():
    """Return the release's sources. They stay in the tests' cache, because its kernels take minutes to compile."""
    folder = TEST_CACHE / f"release-{RELEASE}"
    if not folder.exists():
        unfinished = folder.with_suffix(".partial")
        shutil.rmtree(unfinished, ignore_errors=True)
        unfinished.mkdir(parents=True)
        archive = subprocess.check_output(["git", "-C", PROJECT_ROOT, "archive", RELEASE])
        subprocess.run(["tar", "-xC", unfinished], input=archive, check=True)
        unfinished.rename(folder)
    return folder


class MixedCluster:
    """`old` and `new` are the same cluster, and differ in the code with which they start a process."""

    def __init__(self, home, fault):
        plain, sources = Layout(home=home, port_base=free_port_base()), _release_sources()
        self._shim = shim.Shim(shim.build(home / "shim"), home / "shim" / "control", home / "shim")

        def launch(root, *prefix, **variables):
            path = f"{shim.STARTUP_FOLDER}:{root}:{root}/proto/gen"
            return Launch(
                ("env", "-C", str(root), *prefix), self._shim.environment() | variables | {"PYTHONPATH": path}
            )

        self.has_old_nodes, self._sidecar_stop = True, (0, 0)
        names = (*plain.services, "connectors")
        self._release = launch(sources, KIBUBU_CACHE=str(TEST_CACHE / f"kernels-of-{RELEASE}"))
        self.old = replace(plain, launches=dict.fromkeys(names, self._release))
        self.new = replace(plain, launches=dict.fromkeys(names, launch(PROJECT_ROOT)))
        for node in NODE_IDS if fault else ():
            self.new.launches[node] = launch(PROJECT_ROOT, plain.python, "-m", planted.__name__, fault)

    def start_release(self):
        variables = process_environment() | environment(self.old) | self._release.environment
        for words in (
            ("-c", "from node.warm_up import warm_up; warm_up()"),
            ("-m", "cluster", "up", "--no-prometheus"),
        ):
            subprocess.run(
                [*self._release.prefix, self.old.python, *words], env=variables, stdout=subprocess.DEVNULL, check=True
            )

    def time_ns(self):
        return time.time_ns() + self._shim.control.clock_offset_ns

    @property
    def today(self):
        return clock_of(CURRENCY).day_number(self.time_ns())

    def pass_days(self, days):
        """Move the clock of every process to 09:00 of a later day, when standing orders are due."""
        local_ns = ((self.today + days) * 24 + 9) * _HOUR_NS
        self._shim.control.clock_offset_ns = local_ns - clock_of(CURRENCY).offset_s * 10**9 - time.time_ns()

    def restart_nodes(self, layout, nodes):
        services.rolling_restart(layout, self.caller, nodes, print)

    def restart(self, layout, name):
        is_old_sidecar, start = name == FRAUD and name in self.running_release(), len(self._log(FRAUD))
        processes.stop(layout.pid_file(name))
        if is_old_sidecar:
            self._sidecar_stop = start, len(self._log(FRAUD))
        start_service(layout, name)
        assert wait_for(lambda: all(map(listens, layout.addresses(name))), WAIT_S_MAX), f"{name} does not start"
        print(f"restarted {name}")

    def _log(self, name):
        return self.new.log_file(name).read_text()

    def errors(self, name):
        return errors_in(self._log(name), self._sidecar_stop if name == FRAUD else (0, 0))

    def hand_lead_to(self, node):
        if (leader := find_leader(self.caller, self.new)) != node:
            stub = admin_pb2_grpc.AdminServiceStub(self.caller.channel(self.new.api_address(leader)))
            stub.TransferLeadership(admin_pb2.TransferLeadershipRequest(target_node_id=node), WAIT_S_MAX)
        assert wait_for(lambda: find_leader(self.caller, self.new) == node, WAIT_S_MAX)

    def rules(self):
        """Return the versions of the rules that the nodes apply."""
        found = set()
        for node in NODE_IDS:
            with open_cluster_url(f"http://{self.new.metrics_address(node)}/metrics", timeout_s=WAIT_S_MAX) as page:
                found |= {float(line.split()[1]) for line in page if line.startswith(b"kibubu_rules_version ")}
        return found

    def running_release(self):
        """Return the names of the processes that run the old release."""
        found = {name: processes.find_process(self.new.pid_file(name)) for name in lifecycle.running(self.new)}
        return {name for name, process in found.items() if process.cwd() != str(PROJECT_ROOT)}


@contextmanager
def cluster_of_release(home, fault=""):
    """Yield the release's running demo. `fault` names a planted fault of the nodes that run this checkout."""
    cluster = MixedCluster(home, fault)
    try:
        cluster.start_release()
        with operator_caller(cluster.new, deadline_s=WAIT_S_MAX) as cluster.caller:
            yield cluster
    finally:
        lifecycle.down(cluster.new, lambda _: None)
