"""Checks what the Helm chart renders, and which values it refuses."""

import functools
import re
import shutil
import subprocess
import sys

import pytest
import yaml

from cluster.host import bundle, installing
from cluster.host.services import SERVICES
from tests.install.deploy.chart import (
    CHART,
    RefusedError,
    command_of,
    kustomize_manifests,
    make_plan,
    named,
    pod_templates,
    render,
)
from tests.install.environments import ROOT, run
from tests.install.person import PROJECT

pytestmark = [pytest.mark.long, pytest.mark.unhurried]
INGRESS, PROMETHEUS = {"kibubu-ingress": "true"}, {"kibubu-metrics": "true"}  # Labels of other namespaces.
ZONE = "topology.kubernetes.io/zone"


@functools.cache
def everything():
    return render("smpp.replicas=1", "connectors.inboundPorts={8443}", "node.count=5")


def test_the_kustomize_manifests_are_generated_from_the_chart():
    for path, text in kustomize_manifests().items():
        assert path.read_text() == text, "run `python -m tests.install.deploy.chart`"


def test_the_kustomize_manifests_run_one_edge_and_mount_one_bundle_in_each_node():
    objects = [one for text in kustomize_manifests().values() for one in yaml.safe_load_all(text)]
    assert named(objects, "edge", "Deployment")["spec"]["replicas"] == 1
    pod = pod_templates(objects)["node"]["spec"]
    mounts = [one for container in (*pod["initContainers"], *pod["containers"]) for one in container["volumeMounts"]]
    assert [one.get("subPathExpr") for one in mounts if one["name"] == "bundles"] == ["$(POD).tar"]


def test_the_schemas_of_kubernetes_accept_the_rendered_chart(tmp_path):
    objects = [one for one in everything() if not one["apiVersion"].startswith("monitoring.coreos.com")]
    objects.append(named(render("restoreMode=true"), "console-restore", "Deployment"))
    (tmp_path / "chart.yaml").write_text(yaml.safe_dump_all(objects))
    run(f"{sys.prefix}/bin/kubernetes-validate", "--strict", tmp_path / "chart.yaml")


def test_each_pod_refers_only_to_its_own_bundle():
    templates = pod_templates(everything())
    assert {f"node-{index}" for index in range(5)} < set(templates)
    for name, template in templates.items():
        secrets = [one["secret"] for one in template["spec"].get("volumes", ()) if "secret" in one]
        host = {"console-backup": "review"}.get(name, name)
        has_none = name == "desk" or name.startswith("backup-")
        assert secrets == ([] if has_none else [{"secretName": host, "defaultMode": 0o440}])


def test_nodes_never_share_a_machine_and_never_restart_together():
    objects = everything()
    for index in range(5):
        spec = named(objects, f"node-{index}", "StatefulSet")["spec"]
        assert spec["updateStrategy"] == {"type": "OnDelete"}
        affinity = spec["template"]["spec"]["affinity"]["podAntiAffinity"]
        [rule] = affinity["requiredDuringSchedulingIgnoredDuringExecution"]
        assert rule["labelSelector"]["matchLabels"] == {"app": "node"}
        assert spec["template"]["metadata"]["labels"]["app"] == "node"
        assert spec["template"]["spec"]["shareProcessNamespace"]
    budget = named(objects, "node", "PodDisruptionBudget")["spec"]
    assert budget == {"minAvailable": 4, "selector": {"matchLabels": {"app": "node"}}}
    schedules = [one["spec"]["schedule"] for one in objects if one["kind"] == "CronJob"]
    assert schedules == [f"{minute} * * * *" for minute in (0, 12, 24, 36, 48, 55)]


def render_values(folder, values, *settings):
    (folder / "values.yaml").write_text(yaml.safe_dump(values))
    return render("prometheus.enabled=false", *settings, options=("--values", folder / "values.yaml"))


@pytest.mark.parametrize("is_shared", [True, False])
def test_the_pod_settings_reach_every_workload(tmp_path, is_shared):
    def settings(name):
        term = {"matchExpressions": [{"key": name, "operator": "Exists"}]}
        return {
            "priorityClassName": name,
            "nodeSelector": {"pool": name},
            "tolerations": [{"key": name}],
            "nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}},
            "annotations": {"owner": name},
            "env": [{"name": "OWNER", "value": name}],
            "requireZoneSpread": True,
        }

    values = {"pod": settings("all")}
    if not is_shared:
        values |= {name: {"pod": settings(name)} for name in (*SERVICES, "backup", "desk")}
    templates = pod_templates(render_values(tmp_path, values, "smpp.replicas=1"))
    templates |= pod_templates(
        [named(render_values(tmp_path, values, "restoreMode=true"), "console-restore", "Deployment")]
    )
    for template in templates.values():
        spec, app = template["spec"], template["metadata"]["labels"]["app"]
        [spread] = spec["topologySpreadConstraints"]
        found = spec | spec["affinity"] | template["metadata"] | {"env": spec["containers"][0]["env"][-1:]}
        found["requireZoneSpread"] = spread["whenUnsatisfiable"] == "DoNotSchedule"
        expected = settings("all" if is_shared else app.removeprefix("console-"))
        assert {key: found[key] for key in expected} == expected
        assert (spread["topologyKey"], spread["labelSelector"]) == (ZONE, {"matchLabels": {"app": app}})
    assert templates["node-0"]["spec"]["containers"][-1]["env"] == settings("all" if is_shared else "backup")["env"]


def test_a_workload_overrides_single_settings_and_the_nodes_released_ones_still_apply(tmp_path):
    values = {
        "pod": {"tolerations": [{"key": "all"}], "probes": {"liveness": {"periodSeconds": 7, "timeoutSeconds": 8}}},
        "node": {"nodeSelector": {"disk": "ssd"}, "tolerations": [{"key": "ledger"}]},
        "edge": {"pod": {"tolerations": [], "probes": {"liveness": {"timeoutSeconds": 9}}}},
    }
    pods = {name: one["spec"] for name, one in pod_templates(render_values(tmp_path, values)).items()}
    assert (pods["node-0"]["nodeSelector"], pods["node-0"]["tolerations"]) == ({"disk": "ssd"}, [{"key": "ledger"}])
    assert (pods["edge"].get("tolerations"), pods["api"]["tolerations"]) == (None, [{"key": "all"}])
    for name, timeout_s in (("node-0", 8), ("edge", 9), ("fraud", 8)):
        probe = pods[name]["containers"][0]["livenessProbe"]
        assert (probe["periodSeconds"], probe["timeoutSeconds"], probe["failureThreshold"]) == (7, timeout_s, 6)


def test_the_pilot_keeps_two_sidecars_and_two_edges_and_fits_two_of_its_machines():
    objects = render("prometheus.enabled=false", options=("--values", CHART / "values-pilot.yaml"))
    replicas = {
        one["metadata"]["name"]: one["spec"]["replicas"] for one in objects if "replicas" in one.get("spec", ())
    }
    requests = [
        container["resources"]["requests"]
        for name, template in pod_templates(objects).items()
        for container in template["spec"]["containers"] * replicas.get(name, 0)
        if name != "node-2"
    ]
    assert replicas["fraud"] == replicas["edge"] == 2
    assert sum(int(one["cpu"].removesuffix("m")) for one in requests) <= 2 * 1_500  # Kubernetes needs the rest.
    assert sum(int(one["memory"][:-2]) * {"Mi": 1, "Gi": 1_024}[one["memory"][-2:]] for one in requests) <= 2 * 6_144


def rules_for(objects, labels, direction):
    specs = [one["spec"] for one in objects if one["kind"] == "NetworkPolicy"]
    specs = [spec for spec in specs if spec["podSelector"]["matchLabels"].items() <= labels.items()]
    assert any(direction.title() in spec["policyTypes"] for spec in specs), "the pod is not isolated"
    return [rule for spec in specs for rule in spec.get(direction) or ()]


def permits(rules, selector, labels, port):
    """Evaluate rules as Kubernetes does: an empty list of peers or ports matches everything."""
    for rule in rules:
        peers, ports = rule.get("from") or rule.get("to"), [one["port"] for one in rule.get("ports", ())]
        selectors = [peer[selector]["matchLabels"] for peer in peers or () if selector in peer]
        if (not ports or port in ports) and (not peers or any(one.items() <= labels.items() for one in selectors)):
            return True
    return False


def callers_of(objects, app, port):
    pods = {one["metadata"]["labels"]["app"]: one["metadata"]["labels"] for one in pod_templates(objects).values()}
    ingress = rules_for(objects, pods[app], "ingress")
    inside = {
        name
        for name, labels in pods.items()
        if permits(ingress, "podSelector", labels, port)
        and permits(rules_for(objects, labels, "egress"), "podSelector", pods[app], port)
    }
    outside = {"ingress": INGRESS, "prometheus": PROMETHEUS, "anybody": {}}
    return inside | {name for name, labels in outside.items() if permits(ingress, "namespaceSelector", labels, port)}


def test_the_network_policies_open_each_port_only_to_its_callers():
    objects = everything()
    expected = {
        ("node", 7111): {"node", "edge", "sms", "api", "connectors", "review", "desk"},
        ("node", 7112): {"node"},
        ("fraud", 7141): {"node", "desk"},
        ("edge", 7151): {"ingress", "smpp"},
        ("api", 7181): {"ingress"},
        ("review", 7171): {"ingress"},
        ("connectors", 7145): {"ingress"},
        ("connectors", 8443): {"ingress"},
        ("desk", 7111): set(),
    }
    expected |= {
        (name, one.ports["metrics"]): {"prometheus", "node", "review", "desk"} for name, one in SERVICES.items()
    }
    assert {key: callers_of(objects, *key) for key in expected} == expected
    assert (
        callers_of(render("prometheus.enabled=false", options=("--set-json=networkPolicy.publicFrom=[]",)), "api", 7181)
        == set()
    )


def test_the_network_policies_let_only_some_pods_connect_outside():
    templates = pod_templates(everything())

    def open_ports(name):
        rules = rules_for(everything(), templates[name]["metadata"]["labels"], "egress")
        return {port for port in (53, 443, 5432, 6379) if permits(rules, "ipBlock", {}, port)}

    assert open_ports("fraud") == open_ports("desk") == {53}
    assert open_ports("node-0") == {53, 443}
    assert open_ports("edge") == {53, 6379}
    assert open_ports("console-backup") == {53, 443, 5432}
    assert open_ports("connectors") == open_ports("backup-node-0") == {53, 443, 5432, 6379}


def test_prometheus_gets_the_alert_rules_and_the_labels_that_they_need():
    objects = everything()
    rules = yaml.safe_load((ROOT / "cluster/prometheus/kibubu.rules.yml").read_text())
    assert named(objects, "kibubu", "PrometheusRule")["spec"] == rules
    for name, service in SERVICES.items():
        [endpoint] = named(objects, name, "PodMonitor")["spec"]["podMetricsEndpoints"]
        assert endpoint["relabelings"][0] == {"action": "replace", "targetLabel": "job", "replacement": service.job}
    _, label = named(objects, "node", "PodMonitor")["spec"]["podMetricsEndpoints"][0]["relabelings"]
    assert [re.fullmatch(label["regex"], pod)[1] for pod in ("node-0-0", "node-0", "node-4-0")] == ["node-0"] * 2 + [
        "node-4"
    ]


@pytest.mark.skipif(not shutil.which("promtool"), reason="promtool is not installed")
def test_an_alert_fires_when_a_nodes_pod_disappears(tmp_path):
    (tmp_path / "rules.yml").write_text(yaml.safe_dump(named(render(), "kibubu-pods", "PrometheusRule")["spec"]))
    targets = {("kibubu", 0): "1x20", ("kibubu", 1): "1x20", ("kibubu", 2): "1x10 stale", ("other", 2): "1x20"}
    series = [
        {"series": f'up{{job="node", namespace="{namespace}", node="node-{index}"}}', "values": values}
        for (namespace, index), values in targets.items()
    ]
    checks = [
        {
            "expr": 'count(ALERTS{alertstate="firing"}) or vector(0)',
            "eval_time": time,
            "exp_samples": [{"value": count}],
        }
        for time, count in (("10m", 0), ("15m", 1))
    ]
    test = {"interval": "1m", "input_series": series, "promql_expr_test": checks}
    (tmp_path / "test.yml").write_text(yaml.safe_dump({"rule_files": ["rules.yml"], "tests": [test]}))
    run("promtool", "test", "rules", tmp_path / "test.yml")


def test_the_nodes_can_have_a_newer_image_than_the_other_services():
    templates = pod_templates(render("node.imageTag=next"))
    tags = {name: one["spec"]["containers"][0]["image"].rpartition(":")[2] for name, one in templates.items()}
    assert (tags["node-1"], tags["edge"], tags["review"]) == ("next", PROJECT["version"], PROJECT["version"])


@pytest.mark.parametrize(("name", "server"), [("edge", "redis"), ("review", "postgresql")])
def test_a_pod_does_not_start_unless_its_bundle_names_the_server_of_the_values(tmp_path, name, server):
    def check(folder, objects):
        _, container = pod_templates(objects)[name]["spec"]["initContainers"]
        command = [word.replace("/etc/kibubu", f"{folder}/etc/kibubu") for word in command_of(container)]
        return subprocess.run(command, capture_output=True, text=True)

    for folder, parts in ((tmp_path / "without", ()), (tmp_path / "with", ("plan-stores.toml",))):
        folder.mkdir()
        plan = make_plan(folder, "plan.toml", "plan-services.toml", *parts)
        installing.install(bundle.unpack(plan.bundle_file(name).read_bytes()), folder)
    assert check(tmp_path / "with", everything()).returncode == 0
    for refused in (
        check(tmp_path / "without", everything()),
        check(tmp_path / "with", render(f"{server}.host=other")),
    ):
        assert refused.returncode == 1
        assert f"{server}.host is " in refused.stderr


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("image.registry=", "image.registry: must name"),
        ("image.registry=https://registry.example.org", "image.registry: must name"),
        ("image.tag=a b", "/image/tag"),
        ("redis.host=", "redis.host: is required for more than one"),
        ("redis.host=redis://:secret@redis", "redis.host: must be a host name"),
        ("redis.ports={70000}", "/redis/ports"),
        ("postgresql.host=", "postgresql.host: is required"),
        ("node.count=4", "/node/count"),
        ("node.storage.size=100", "/node/storage/size"),
        ("edge.replicas=-1", "/edge/replicas"),
        ("edge.replica=3", "'replica' not allowed"),
        ("smpp.replicas=1,edge.replicas=0", "edge.replicas: must be at least 1"),
        ("connectors.inboundPorts={443}", "connectors.inboundPorts: 443"),
        ("connectors.inboundPorts={7146}", "connectors.inboundPorts: 7146"),
        ("backup.hours=0 * * * *", "backup.hours: must be"),
        ("backup.consoleSecret=backup", "backup.consoleSecret: must differ"),
        ("pod.priorityClassName=Not A Name", "/pod/priorityClassName"),
        ("desk.pod.annotation.a=b", "'annotation' not allowed"),
        ("backup.pod.env[0].value=b", "/backup/pod/env/0"),
        ("node.pod.probes.startup.periodSeconds=0", "/node/pod/probes/startup/periodSeconds"),
        ("sms.pod.probes.readiness.periodSeconds=5", "sms.pod.probes.readiness: these pods have no such probe"),
        ("restoreMode=true,backup.enabled=false", "restoreMode: needs"),
    ],
)
def test_bad_values_are_refused_by_name(setting, message):
    with pytest.raises(RefusedError, match=re.escape(message)):
        render(setting)


def test_all_missing_values_are_reported_together():
    with pytest.raises(RefusedError, match=r"(?s)image\.registry.*redis\.host.*postgresql\.host.*prometheus\.enabled"):
        render(required=(), options=())
