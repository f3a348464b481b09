"""deploy/ by the published schemas, and against the program that it starts. No container runs here."""

import re
import shutil
import sys

import pytest
import yaml

from cluster.host import bundle, generation, installing, releases
from cluster.host.plan import read_plan
from cluster.host.services import SERVICES
from tests.install.environments import ROOT, run
from tests.install.person import PROJECT

pytestmark = [pytest.mark.long, pytest.mark.unhurried]
DEPLOY = ROOT / "deploy"
COMPOSE = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]
KUSTOMIZATION = yaml.safe_load((DEPLOY / "kubernetes" / "kustomization.yaml").read_text())
MANIFESTS = [DEPLOY / "kubernetes" / name for name in KUSTOMIZATION["resources"]]


def spec_of(name, *kinds):
    objects = [one for path in MANIFESTS for one in yaml.safe_load_all(path.read_text())]
    [spec] = [one["spec"] for one in objects if one["kind"] in kinds and one["metadata"]["name"] == name]
    return spec


@pytest.mark.parametrize(
    ("checker", "files"),
    [
        ("check-jsonschema --builtin-schema vendor.compose-spec", [DEPLOY / "compose.yaml"]),
        ("kubernetes-validate --strict", MANIFESTS),
    ],
    ids=["compose", "kubernetes"],
)
def test_the_schema_takes_the_files_and_refuses_a_misspelt_key(tmp_path, checker, files):
    name, *options = checker.split()
    run(f"{sys.prefix}/bin/{name}", *options, *files)
    (tmp_path / "wrong.yaml").write_text(files[-1].read_text().replace("command:", "comand:"))
    assert "comand" in run(f"{sys.prefix}/bin/{name}", *options, tmp_path / "wrong.yaml", status=1)


def test_each_host_of_the_plan_is_started_and_reached_as_its_service_wants():
    for host, service in read_plan(DEPLOY / "plan.toml").processes():
        container = spec_of(service.name, "StatefulSet", "Deployment")["template"]["spec"]["containers"][0]
        command = ["python", "-m", service.module, "--config", str(service.config_file)]
        assert COMPOSE[host]["command"] == container["command"] == command
        assert {port["name"]: port["containerPort"] for port in container["ports"]} == service.ports
        assert {port["name"]: port["port"] for port in spec_of(host, "Service")["ports"]} == service.ports


def test_the_services_read_their_bundles_which_fit_a_secret_and_begin_no_cluster(tmp_path):
    shutil.copy(DEPLOY / "plan.toml", tmp_path)
    (tmp_path / "gateway.secret").write_text("s" * 64)
    plan = read_plan(tmp_path / "plan.toml")
    generation.make(plan, is_new=True)
    for name in ("node", "fraud", "edge"):
        bundles = [plan.bundle_file(host).read_bytes() for host in plan.hosts_of(name)]
        assert sum(map(len, bundles)) <= 1 << 20
        installing.install(bundle.unpack(bundles[0]), tmp_path / name)
        assert [path.name for path in (tmp_path / name).iterdir()] == ["etc"]
        assert releases.examine(ROOT / sys.prefix, [SERVICES[name]], tmp_path / name)[0] == {}
    for path in (*MANIFESTS, DEPLOY / "compose.yaml", DEPLOY / "Dockerfile"):
        assert not re.search(r"^[^#\n]*(begin|new-cluster)", path.read_text(), re.MULTILINE)


def test_the_images_are_of_this_version_and_get_their_files():
    tags = {one["image"].partition(":")[2] for one in COMPOSE.values() if one["image"].startswith("kibubu-")}
    assert tags == {image["newTag"] for image in KUSTOMIZATION["images"]} == {PROJECT["version"]}
    taken = set((DEPLOY / "Dockerfile.dockerignore").read_text().splitlines())
    assert {f"!{path.parent.name}" for path in ROOT.glob("*/__init__.py")} <= taken
    assert all((DEPLOY / volume.partition(":")[0]).is_file() for volume in COMPOSE["grafana"]["volumes"])
