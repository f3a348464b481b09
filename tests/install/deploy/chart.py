"""Renders the Helm chart. `python -m tests.install.deploy.chart` writes the manifests in deploy/kubernetes from it."""

import functools
import json
import re
import subprocess
from pathlib import Path
from unittest.mock import patch

import pytest
import yaml

from cluster.host import generation
from cluster.host.plan import Plan, read_plan
from cluster.packages import conda_program
from cluster.profile.files import new_profile
from kibubu_client.operator import operator_of
from tests.install.environments import OUTSIDE, ROOT, scratch

DEPLOY = ROOT / "deploy"
CHART = DEPLOY / "chart"
KUSTOMIZE = DEPLOY / "kubernetes"
MANUAL = ROOT / "docs/operate/hosts/containers.md"
REGISTRY, REDIS, POSTGRESQL = "registry.example.org", "redis.example.org", "db.example.org"
REQUIRED = (f"image.registry={REGISTRY}", f"redis.host={REDIS}", f"postgresql.host={POSTGRESQL}")
_HEAD = "# Generated from deploy/chart by `python -m tests.install.deploy.chart`.\n"


class RefusedError(Exception):
    """Helm has refused the values."""


def program(name: str) -> str:
    return conda_program(name) or pytest.skip(f"{name} is not installed; `make packages` installs it with micromamba")


def render(*settings: str, required=REQUIRED, options=("--api-versions=monitoring.coreos.com/v1",)) -> list[dict]:
    """Return the chart's objects for these `--set` arguments."""
    command = [program("helm"), "template", "kibubu", CHART, "--namespace=kibubu", *options]
    command += [f"--set={setting}" for setting in (*required, *settings)]
    environment = OUTSIDE | {"KUBECONFIG": str(scratch() / "no-cluster")}
    done = subprocess.run(command, env=environment, capture_output=True, text=True)
    if done.returncode:
        raise RefusedError(done.stderr)
    return [one for one in yaml.load_all(done.stdout, yaml.CSafeLoader) if one]


def named(objects: list[dict], name: str, *kinds: str) -> dict:
    [found] = [one for one in objects if one["kind"] in kinds and one["metadata"]["name"] == name]
    return found


def pod_templates(objects: list[dict]) -> dict[str, dict]:
    """Return the pod template of each workload, by the workload's name."""
    specs = {one["metadata"]["name"]: one["spec"] for one in objects if one["kind"] in ("Deployment", "StatefulSet")}
    specs |= {
        one["metadata"]["name"]: one["spec"]["jobTemplate"]["spec"] for one in objects if one["kind"] == "CronJob"
    }
    return {name: spec["template"] for name, spec in specs.items()}


def command_of(container: dict) -> list[str]:
    return [*container.get("command", ()), *container.get("args", ())]


def write_plan(folder: Path, *parts: str) -> Path:
    """Join these files of deploy/ into a plan, as the manual does, and write the profile and secrets that it names."""
    (folder / "plan.toml").write_text("".join((DEPLOY / part).read_text() for part in parts))
    (folder / "profile.toml").write_text(new_profile(operator_of("Acme Cash", "GH"), "*384*100#"))
    for name in ("gateway", "provider", "redis", "database", "bridge"):
        (folder / f"{name}.secret").write_text(name * 8)
    (folder / "centre.secret").write_text("centre")
    return folder / "plan.toml"


def make_plan(folder: Path, *parts: str) -> Plan:
    """Write a plan and make its bundles."""
    plan = read_plan(write_plan(folder, *parts))
    with patch("cluster.profile.files._document_errors", return_value={}):  # It starts a slow process.
        generation.make(plan, is_new=True)
    return plan


def manual_block(containing: str) -> str:
    """Return the only code block of the container guide that contains this text."""
    blocks = re.findall(r"^```\w+\n(.*?)^```", MANUAL.read_text(), re.DOTALL | re.MULTILINE)
    [block] = [one for one in blocks if containing in one]
    return block


@functools.cache
def kustomize_manifests() -> dict[Path, str]:
    """Return the generated files. Their images have no registry, because kustomization.yaml sets it."""
    objects = render(required=REQUIRED[:1], options=("--values", KUSTOMIZE / "values.yaml"))
    objects = json.loads(json.dumps(objects).replace(f"{REGISTRY}/", ""))
    files = {}
    for name in ("node", "fraud", "edge", "desk"):
        own = [one for one in objects if one["metadata"]["name"].startswith(name)]
        text = yaml.safe_dump_all(own, sort_keys=False, default_flow_style=None, width=120)
        files[KUSTOMIZE / f"{name}.yaml"] = _HEAD + text
    return files


if __name__ == "__main__":
    for path, content in kustomize_manifests().items():
        path.write_text(content)
