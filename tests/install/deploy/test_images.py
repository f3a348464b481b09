"""Builds the images, and runs in them the commands of the chart and of the manual.

Unlike test_compose.py, no test initialises a cluster. Each starts only one pod's service, which must run even
though it finds no leader.
"""

import functools
import re
import shutil
from unittest.mock import patch

import pytest
import yaml
from msgspec.structs import replace

from cluster.bench.postgresql import programs, unprivileged_user
from cluster.host import generation
from cluster.host.plan import read_plan
from cluster.host.plan_state import read_record, write_record
from cluster.host.services import SERVICES
from cluster.profile import files as profile_files
from tests.console.postgres import reachable_folder
from tests.install.deploy.chart import (
    KUSTOMIZE,
    command_of,
    make_plan,
    manual_block,
    pod_templates,
    render,
    write_plan,
)
from tests.install.deploy.images import COMPOSE, USER_ID, built_images
from tests.install.deploy.isolation import isolated
from tests.install.deploy.pods import Pods

pytestmark = [pytest.mark.long, pytest.mark.timeout(1_800)]
BACKUP_STORE, NO_PROVIDER = "127.0.0.1:8000", "127.0.0.1:9"


@pytest.fixture
def images():
    return built_images()


@pytest.fixture
def network(tmp_path):
    (tmp_path / "plan").mkdir(mode=0o700)
    with isolated(tmp_path) as network:
        network.environment["KIBUBU_PLAN"] = str(tmp_path / "plan")
        yield network


@pytest.mark.unhurried
def test_an_image_runs_as_its_user_and_fails_a_command_that_needs_another_images_libraries(images, network):
    (folder := network.folder / "output").mkdir()
    folder.chmod(0o777)
    edge = images.command(COMPOSE["edge"]["image"], {"/backup": str(folder)}, {})

    def output_of(*command, status=0):
        """On a busy machine, buildah can lose the output of a program that ends at once."""
        network.run(*edge, "sh", "-c", 'exec "$@" > /backup/output 2>&1', "sh", *command, status=status)
        return (folder / "output").read_text()

    assert output_of("id", "-u") == f"{USER_ID}\n"
    assert "Read-only file system" in output_of("touch", "/var/lib/kibubu/file", status=1)
    assert "this needs the extra [console]" in output_of(*COMPOSE["review"]["command"], status=1)


@pytest.mark.unhurried
def test_the_consoles_image_can_export_pdf_files(images, network):
    check = "from kibubu_shared.process import extras; print(extras.missing('pdf'))"
    assert network.run(*images.command(COMPOSE["review"]["image"], {}, {}), "python", "-c", check) == "[]\n"


@pytest.mark.unhurried
def test_a_node_of_the_kustomize_manifests_installs_its_own_bundle(images, network, tmp_path):
    make_plan(tmp_path / "plan", "plan.toml")
    pod = Pods(network, images, tmp_path / "plan").create(
        list(yaml.safe_load_all((KUSTOMIZE / "node.yaml").read_text())), "node"
    )
    assert 'node_id = "node-0"' in network.run("kubectl", "exec", pod, "--", "cat", "/etc/kibubu/node/config.toml")


@pytest.fixture(scope="module")
def profile_checked_once():
    """All plans here have the same profile, and each check of its documents starts a slow process."""
    check, errors = profile_files._document_errors, {}

    def check_once(profile, say):
        if (text := profile.path.read_text()) not in errors:
            errors[text] = check(profile, say)
        return errors[text]

    with patch.object(profile_files, "_document_errors", check_once):
        yield


@pytest.fixture
def pods(images, network, tmp_path, profile_checked_once):
    """Return pods with the bundles of the manual's whole plan, in which every outside server is on loopback."""
    if missing := [name for name in ("curl", "rclone", "redis-server", "restic") if not shutil.which(name)]:
        pytest.skip(f"{', '.join(missing)} must be installed")
    path = write_plan(tmp_path / "plan", "plan.toml", "plan-services.toml", "plan-stores.toml", "plan-smpp.toml")
    changes = {
        "sslmode=require": "sslmode=disable",
        "https://api.africastalking.com": f"http://{NO_PROVIDER}",
        "[settings.sms.gateway]": f'[settings.sms.gateway]\nurl = "http://{NO_PROVIDER}"',
        "ussd.example.org:2775": NO_PROVIDER,
    }
    for old, new in changes.items():
        assert old in path.read_text()
        path.write_text(path.read_text().replace(old, new))
    generation.make(read_plan(path), is_new=True)
    for name in ("backup", "console-backup"):
        variables = f"RESTIC_REPOSITORY=rest:http://{BACKUP_STORE}/{name}/\nRESTIC_PASSWORD={name}\n"
        path.with_name(f"{name}.env").write_text(variables)
    return Pods(network, images, path.parent)


@pytest.fixture
def backup_store(network, pods):
    network.start("rclone", "rclone", "serve", "restic", f"--addr={BACKUP_STORE}", network.folder / "repositories")
    network.wait_for(lambda: network.run("curl", "-sS", BACKUP_STORE))


@pytest.fixture
def postgresql(network):
    with reachable_folder() as folder:
        user, binaries = unprivileged_user(), programs(print)
        shutil.chown(folder, user)
        as_user = ("runuser", f"--user={user}", "--", "env", f"--chdir={folder}")
        network.run(*as_user, binaries / "initdb", "--no-sync", "--auth=trust", "-Uconsole", "-EUTF8", "data")
        network.start("postgres", *as_user, binaries / "postgres", "-Ddata", "-F", "-h127.0.0.1", "-k", "")
        network.environment["PATH"] = f"{binaries}:{network.environment['PATH']}"
        network.environment |= {"PGHOST": "127.0.0.1", "PGUSER": "console"}
        network.wait_for(lambda: network.run("createdb", "console"))
        yield
        network.stop("postgres")


@functools.cache
def chart():
    return render("smpp.replicas=1")


def start(network, pods, workload, *probes):
    """Start a workload's pod, wait until its probes pass, and return its name."""
    pod = pods.create(chart(), workload)
    pods.start(pod, workload.partition("-")[0])
    network.wait_for(lambda: pods.probe(pod, "startupProbe", "livenessProbe", *probes))
    return pod


@pytest.mark.cluster
@pytest.mark.parametrize("name", sorted(set(SERVICES) - {"node", "edge", "review"}))
def test_a_service_starts_in_its_image_and_becomes_ready(network, pods, name):
    start(network, pods, name, "readinessProbe")


@pytest.mark.cluster
def test_the_edge_is_ready_without_a_leader_and_its_pod_installs_a_changed_secret(network, pods, tmp_path):
    network.start("redis", "redis-server", "--bind", "127.0.0.1", "--save", "", "--requirepass", "redis" * 8)
    pod = start(network, pods, "edge", "readinessProbe")
    pods.start(pod, "renew")
    network.run("kubectl", "exec", pod, "--", *COMPOSE["edge"]["healthcheck"]["test"][1:])

    (tmp_path / "plan/gateway.secret").write_text("renewed" * 8)
    generation.make(read_plan(tmp_path / "plan/plan.toml"))
    pods.update_secrets(pod)
    network.wait_for(lambda: network.end_sleep(f"{pod}.renew"))
    network.wait_for(lambda: network.run("grep", "-r", "renewed" * 8, f"pods/{pod}/volumes/config"))


@pytest.mark.cluster
def test_the_console_starts_and_the_manual_restores_what_its_job_stored(network, pods, backup_store, postgresql):
    pod = start(network, pods, "review", "readinessProbe")
    network.stop(f"{pod}.review")
    network.shell(re.search(r".*restic init.*", manual_block("backups node-0-0 init"))[0])
    network.run(*pods.command(pods.create(chart(), "console-backup"), "backup"))
    network.shell("dropdb --force console; createdb console")
    pods.create(render("restoreMode=true"), "console-restore")
    assert "Imported" in network.shell(manual_block("console-restore -- kibubu console import"))


@pytest.mark.cluster
def test_a_node_starts_and_its_backup_job_reaches_its_ledger_and_the_repository(network, pods, backup_store):
    pod = start(network, pods, "node-0")
    pods.start(pod, "backup")
    with pytest.raises(AssertionError, match="waits for `kibubu host begin`"):
        pods.probe(pod, "readinessProbe")
    network.shell(manual_block("backups node-0-0 init").partition("(set -a")[0])
    [job] = pod_templates(chart())["backup-node-0"]["spec"]["containers"]
    assert "the ledger of node-0 is still empty" in network.run(*command_of(job), status=2)


@pytest.mark.cluster
def test_the_desk_returns_the_changed_plan_and_creates_no_second_master_key(network, pods, tmp_path):
    start(network, pods, "node-0")
    pods.start(pods.create(chart(), "desk"), "desk")
    plan, with_plan = tmp_path / "plan", manual_block("with_plan() (").partition("kubectl scale")[0] + "with_plan"
    network.shell(f"{with_plan} console invite wanjiku --role care")
    assert "wanjiku" in (plan / "keys/people.json").read_text()

    # This is now a copy of the folder from before the master key was created.
    (plan / "keys/master.key").unlink()
    write_record(plan, replace(read_record(plan), master_key=""))
    assert "which this folder lacks" in network.shell(f"{with_plan} host master-key plan.toml --wait 0", status=1)
    assert not (plan / "keys/master.key").exists()
