"""Checks the files in deploy/ against the published schemas, the plan and the program. No container runs here."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tomllib

import pytest
import yaml

from cluster.host import bundle, installing, releases
from cluster.host.services import SERVICES
from kibubu_shared.process.extras import LIBRARIES, OF_SERVICE
from tests.install.deploy.chart import (
    CHART,
    DEPLOY,
    KUSTOMIZE,
    command_of,
    make_plan,
    named,
    pod_templates,
    program,
    render,
)
from tests.install.environments import OUTSIDE, ROOT, run
from tests.install.person import PROJECT

pytestmark = [pytest.mark.long, pytest.mark.unhurried]
COMPOSE = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]
KUSTOMIZATION = yaml.safe_load((KUSTOMIZE / "kustomization.yaml").read_text())
MANIFESTS = [KUSTOMIZE / name for name in KUSTOMIZATION["resources"]]


@pytest.mark.parametrize(
    ("checker", "files"),
    [
        ("check-jsonschema --builtin-schema vendor.compose-spec", [DEPLOY / "compose.yaml"]),
        ("kubernetes-validate --strict", MANIFESTS),
    ],
    ids=["compose", "kubernetes"],
)
def test_the_schema_accepts_the_files_and_refuses_a_misspelt_key(tmp_path, checker, files):
    name, *options = checker.split()
    run(f"{sys.prefix}/bin/{name}", *options, *files)
    (tmp_path / "wrong.yaml").write_text(files[-1].read_text().replace("command:", "comand:"))
    assert "comand" in run(f"{sys.prefix}/bin/{name}", *options, tmp_path / "wrong.yaml", status=1)


def test_the_chart_knows_every_service_and_gives_it_an_image_with_its_libraries():
    table = yaml.safe_load((CHART / "services.yaml").read_text())
    assert {name: (one["module"], one["job"], one["ports"]) for name, one in table.items()} == {
        name: (one.module, one.job, one.ports) for name, one in SERVICES.items()
    }
    for name, one in table.items():
        assert set(LIBRARIES[OF_SERVICE[name]]) <= set(LIBRARIES[one["image"]])


@pytest.mark.parametrize("parts", [(), ("plan-services.toml", "plan-smpp.toml")], ids=["core", "all"])
def test_each_host_of_the_plan_has_a_compose_service_and_a_valid_bundle_that_fits_a_secret(tmp_path, parts):
    plan = make_plan(tmp_path, "plan.toml", *parts)
    for host, service in plan.processes():
        assert COMPOSE[host]["command"] == ["python", "-m", service.module, "--config", str(service.config_file)]
        assert f"{host}-config:/config" in COMPOSE[host]["volumes"]
    for name, service in SERVICES.items():
        if bundles := [plan.bundle_file(host).read_bytes() for host in plan.hosts_of(name)]:
            assert sum(map(len, bundles)) <= 1 << 20
            installing.install(bundle.unpack(bundles[0]), tmp_path / name)
            assert [path.name for path in (tmp_path / name).iterdir()] == ["etc"]
            assert releases.examine(ROOT / sys.prefix, [service], tmp_path / name)[0] == {}


def compose_services(plan_folder, profiles, *files):
    variables = {"KIBUBU_PLAN": str(plan_folder), "KIBUBU_USER": "1:1", "COMPOSE_PROFILES": profiles}
    options = [f"--file={DEPLOY / name}" for name in ("compose.yaml", *files)]
    output = run(program("docker-compose"), *options, "config", "--format=json", env=OUTSIDE | variables)
    return json.loads(output)["services"]


def test_compose_starts_the_released_services_unless_it_is_asked_for_more(tmp_path):
    assert set(compose_services(tmp_path, "")) == {
        "node-0",
        "node-1",
        "node-2",
        "fraud",
        "edge",
        "prometheus",
        "grafana",
    }
    for name in ("backup", "console-backup"):
        (tmp_path / f"{name}.env").write_text(f"RESTIC_PASSWORD={name}\n")
    everything = compose_services(tmp_path, "all", "compose.backups.yaml")
    assert set(everything) == set(COMPOSE) - {"desk", "smpp"}
    assert everything["console-backup"]["environment"] == {"RESTIC_PASSWORD": "console-backup"}
    for name in ("node-0", "node-1", "node-2"):
        node = everything[name]
        assert (node["command"], node["environment"]) == (COMPOSE[name]["command"], {"RESTIC_PASSWORD": "backup"})
        assert {one["source"] for one in node["volumes"]} == {f"{name}-{use}" for use in ("config", "data", "backup")}


def test_a_node_in_compose_repeats_the_backup_of_the_chart_after_a_failure(tmp_path):
    """Stand-ins for `sleep` and `python` record their arguments. The node's command ends with the second backup."""
    entrypoint = yaml.safe_load((DEPLOY / "compose.backups.yaml").read_text())["x-backups"]["entrypoint"]
    calls = tmp_path / "calls"
    for name, script in (("sleep", "/bin/sleep 0.05"), ("python", f'echo "nice python $*" >> {calls}; exit 2')):
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    calls.touch()
    node = ("sh", "-c", f"until [ $(wc -l < {calls}) -ge 2 ]; do sleep 1; done; exit 70")
    command = [*(word.replace("$$", "$") for word in entrypoint), *node]
    with subprocess.Popen(command, env={"PATH": f"{tmp_path}:{os.defpath}"}, start_new_session=True) as container:
        try:
            assert container.wait(600) == 70
        finally:
            os.killpg(container.pid, signal.SIGKILL)
    [job] = pod_templates(render())["backup-node-0"]["spec"]["containers"]
    assert calls.read_text().splitlines()[:2] == [" ".join(job["args"])] * 2


def test_every_compose_service_rotates_its_log_and_every_lasting_one_has_a_health_check():
    for name, service in COMPOSE.items():
        assert set(service["logging"]["options"]) == {"max-size", "max-file"}, name
        assert service["restart"] == "no" or service["healthcheck"]["test"], name


def test_the_consoles_backup_in_compose_is_unhealthy_from_a_failure_until_the_next_success(tmp_path):
    """The loop runs three times, and its stand-in for a backup records the health that the run before it left."""
    service = json.loads(json.dumps(COMPOSE["console-backup"]).replace("$$", "$").replace("/tmp/", f"{tmp_path}/"))
    (tmp_path / "sleep").symlink_to("/bin/true")
    check = shlex.join(service["healthcheck"]["test"][1:])
    backup = f"{check}; echo $? >> health; case $(wc -l < health) in 1) exit 1;; 3) kill $LOOP;; esac"
    loop = ("sh", "-c", 'LOOP=$$ exec "$@"', "sh", *service["entrypoint"], "sh", "-c", backup)
    run(*loop, env={"PATH": f"{tmp_path}:{os.defpath}"}, cwd=tmp_path, status=-signal.SIGTERM)
    assert (tmp_path / "health").read_text().split() == ["0", "1", "0"]


def test_compose_runs_the_images_commands_and_probes_of_the_chart():
    objects = render("smpp.replicas=1")
    for name, template in pod_templates(objects).items():
        container = template["spec"]["containers"][0]
        if not name.startswith(("backup-node-", "desk")):
            assert COMPOSE[name]["command"] == command_of(container)
            assert container["image"].endswith(f"/{COMPOSE[name]['image']}")
        if probe := container.get("readinessProbe") or container.get("livenessProbe"):
            check = " ".join(COMPOSE[name]["healthcheck"]["test"])
            if request := probe.get("httpGet") or probe.get("tcpSocket"):
                port = SERVICES[name].ports[request["port"]]
                assert re.search(rf"127.0.0.1[:/]{port}{request.get('path', '')}'?$", check), name
            else:
                assert check == " ".join(["CMD", *probe["exec"]["command"]])
    assert named(objects, "sms", "StatefulSet")  # The outbox's file must outlive its container in both forms.
    assert "sms-data:/var/lib/kibubu" in COMPOSE["sms"]["volumes"]


def test_no_container_initialises_a_cluster():
    for path in (*MANIFESTS, *CHART.glob("templates/*"), DEPLOY / "compose.yaml", DEPLOY / "Dockerfile"):
        assert not re.search(r"^[^#\n]*(begin|new-cluster)", path.read_text(), re.MULTILINE)


def test_the_images_are_of_this_version_and_get_their_files():
    tags = {one["image"].partition(":")[2] for one in COMPOSE.values() if one["image"].startswith("kibubu-")}
    assert tags == {image["newTag"] for image in KUSTOMIZATION["images"]} == {PROJECT["version"]}
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == PROJECT["version"]
    taken = set((DEPLOY / "Dockerfile.dockerignore").read_text().splitlines())
    wheel = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]["targets"]["wheel"]
    for path in (*wheel["packages"], *wheel["force-include"]):
        assert {f"!{path}", f"!{path.partition('/')[0]}"} & taken
    assert all((DEPLOY / volume.partition(":")[0]).is_file() for volume in COMPOSE["grafana"]["volumes"])
