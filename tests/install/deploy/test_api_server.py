"""Installs the chart and the Kustomize manifests on a real Kubernetes API server, with the manual's commands.

There is no kubelet and no controller, so no pod is scheduled. The `restricted` policy judges only pods, and the tests
therefore submit a pod for each workload, as its controller would.
"""

import json
import secrets

import pytest
import yaml

from tests.install.deploy.chart import DEPLOY, make_plan, manual_block, pod_templates, program
from tests.install.deploy.isolation import isolated
from tests.install.environments import ROOT, run

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(900)]
RELEASE = "575af78"
SERVER, ETCD = "127.0.0.1:6443", "http://127.0.0.1:2379"


def stand_in_definition(kind):
    """Return a definition of one of the Prometheus Operator's kinds, which accepts any content."""
    plural, group = f"{kind.lower()}s", "monitoring.coreos.com"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"name": "v1", "served": True, "storage": True, "schema": schema}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [version],
        },
    }


def create(server, objects, *options, status=0):
    (server.folder / "objects.yaml").write_text(yaml.safe_dump_all(objects))
    return server.run("kubectl", "create", "--validate=strict", "--filename=objects.yaml", *options, status=status)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """Yield an API server, in a folder that has what the manual's commands need: deploy/, a plan and the values."""
    programs = {name: program(name) for name in ("etcd", "kube-apiserver", "kubectl", "helm")}
    folder, token = tmp_path_factory.mktemp("kubernetes"), secrets.token_hex(16)
    for name in ("bin", "plan"):
        (folder / name).mkdir()
    for name, path in programs.items():
        (folder / "bin" / name).symlink_to(path)
    (folder / "deploy").symlink_to(DEPLOY)
    (folder / "my-values.yaml").write_text(manual_block("redis: {host:"))
    make_plan(folder / "plan", "plan.toml", "plan-services.toml", "plan-stores.toml")
    for name in ("backup", "console-backup"):
        (folder / "plan" / f"{name}.env").write_text(f"RESTIC_PASSWORD={name}\n")
    (folder / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")

    with isolated(folder) as server:
        server.environment["PATH"] = f"{folder}/bin:{server.environment['PATH']}"
        server.environment["KIBUBU_PLAN"] = str(folder / "plan")
        server.shell(f"""
            openssl ecparam -name prime256v1 -genkey -noout -out accounts.key
            kubectl config set-cluster test --server=https://{SERVER} --certificate-authority=tls/apiserver.crt
            kubectl config set-credentials admin --token={token}
            kubectl config set-context test --cluster=test --user=admin
            kubectl config use-context test
        """)
        server.start(
            "etcd", "etcd", f"--data-dir={folder}/etcd", f"--listen-client-urls={ETCD}",
            f"--advertise-client-urls={ETCD}", "--listen-peer-urls=http://127.0.0.1:2380",
        )  # fmt: skip
        server.start(
            "kube-apiserver", "kube-apiserver", f"--etcd-servers={ETCD}", "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", f"--cert-dir={folder}/tls",
            f"--token-auth-file={folder}/tokens.csv", "--authorization-mode=RBAC",
            "--service-cluster-ip-range=10.0.0.0/24", f"--service-account-issuer=https://{SERVER}",
            f"--service-account-key-file={folder}/accounts.key",
            f"--service-account-signing-key-file={folder}/accounts.key",
        )  # fmt: skip
        server.wait_for(lambda: server.run("kubectl", "get", "--raw=/readyz"))
        create(server, [stand_in_definition(kind) for kind in ("PodMonitor", "PrometheusRule")])
        server.run("kubectl", "wait", "--for=condition=Established", "customresourcedefinitions", "--all")
        yield server


def stored(server, kinds):
    return json.loads(server.run("kubectl", "get", kinds, "--output=json"))["items"]


def pods_of_workloads(server):
    """Return the pod that each workload's controller would create."""
    workloads = stored(server, "deployments,statefulsets,cronjobs")
    claims = {one["metadata"]["name"]: one["spec"].get("volumeClaimTemplates", ()) for one in workloads}
    pods = {}
    for name, template in pod_templates(workloads).items():
        for claim in (one["metadata"]["name"] for one in claims[name]):
            volume = {"name": claim, "persistentVolumeClaim": {"claimName": f"{claim}-{name}-0"}}
            template["spec"]["volumes"].append(volume)
        pods[name] = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": template["spec"]}
    return pods


def admit_pods(server):
    """Submit every workload's pod, and check that its secrets exist. Return the pods."""
    server.shell("kubectl get serviceaccount default || kubectl create serviceaccount default")  # A controller's job.
    pods = pods_of_workloads(server)
    create(server, pods.values(), "--dry-run=server")
    known = {one["metadata"]["name"] for one in stored(server, "secrets")}
    for pod in pods.values():
        volumes = [one["secret"]["secretName"] for one in pod["spec"].get("volumes", ()) if "secret" in one]
        variables = [one["secretRef"]["name"] for box in pod["spec"]["containers"] for one in box.get("envFrom", ())]
        assert {*volumes, *variables} <= known
    return pods


def refusal_of_privileged(server, pod):
    pod["spec"]["containers"][0]["securityContext"] |= {"runAsUser": 0, "capabilities": {"add": ["SYS_ADMIN"]}}
    return create(server, [pod], "--dry-run=server", status=1)


@pytest.fixture(scope="module")
def helm_namespace(server):
    """Install the chart in a namespace other than the one of the Kustomize manifests."""
    commands = manual_block("kubectl create namespace")
    server.shell(commands.replace("namespace kibubu", "namespace other").replace("space=kibubu", "space=other"))
    return "other"


@pytest.fixture
def installed(server, helm_namespace):
    server.run("kubectl", "config", "set-context", "--current", f"--namespace={helm_namespace}")
    return server


def upgrade(server, *options, status=0):
    return server.run("helm", "upgrade", "kibubu", "deploy/chart", "--values=my-values.yaml", *options, status=status)


def test_the_restricted_policy_admits_every_pod_of_the_chart_and_refuses_a_privileged_one(installed):
    upgrade(installed, "--set=restoreMode=true")
    assert "console-restore" in admit_pods(installed)
    upgrade(installed)
    pods = admit_pods(installed)
    assert {"node-2", "fraud", "edge", "sms", "api", "connectors", "review", "backup-node-2", "desk"} < set(pods)
    assert "console-restore" not in pods
    assert len(stored(installed, "podmonitors")) == 7
    assert 'violates PodSecurity "restricted' in refusal_of_privileged(installed, pods["node-0"])


def test_an_upgrade_prints_the_manuals_commands_that_restart_the_nodes(installed, helm_namespace):
    notes = upgrade(installed, "--values=deploy/chart/values-pilot.yaml", "--dry-run=server", "--hide-secret")
    commands = manual_block("for pod in").replace("pod/node-{0,1,2}-0", "pod node-0-0 node-1-0 node-2-0")
    assert " ".join(commands.split()) in " ".join(notes.replace(f" -n {helm_namespace}", "").split())


def test_a_backup_job_may_enter_only_the_pod_of_its_own_node(installed, helm_namespace):
    def may(*action):
        account = f"--as=system:serviceaccount:{helm_namespace}:backup-node-1"
        return installed.shell(f"kubectl auth can-i {account} {' '.join(action)} || true").strip()

    assert may("get", "pod/node-1-0") == may("create", "pod/node-1-0", "--subresource=exec") == "yes"
    assert may("create", "pod/node-0-0", "--subresource=exec") == may("get", "secret/node-1") == "no"


def test_an_upgrade_cannot_change_the_layout_or_the_number_of_the_nodes(installed):
    refusal = upgrade(installed, "--set=node.singleStatefulSet=true,node.count=5", status=1)
    assert "node.singleStatefulSet: must be false" in refusal
    assert "node.count: must be 3" in refusal


def test_a_new_installation_cannot_abandon_the_volumes_of_an_earlier_one(server):
    server.run("kubectl", "create", "namespace", "uninstalled")
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": spec}
    create(server, [claim | {"metadata": {"name": f"data-node-{index}"}} for index in range(5)], "-n", "uninstalled")
    refusal = upgrade(server, "--install", "--namespace=uninstalled", status=1)
    assert "node.singleStatefulSet: must be true" in refusal
    assert "node.count: must be 5" in refusal


def test_the_manifests_upgrade_the_released_ones_and_the_chart_takes_them_over(server):
    def identities():
        objects = stored(server, "statefulsets,deployments,services")
        return {(one["kind"], one["metadata"]["name"]): one["metadata"]["uid"] for one in objects}

    if run("sh", "-c", f"git cat-file -e {RELEASE} 2> /dev/null || echo missing", cwd=ROOT):
        pytest.skip(f"this checkout lacks the commit {RELEASE}")
    released = server.folder / "released"
    released.mkdir()
    run("sh", "-c", f"git archive {RELEASE}:deploy/kubernetes | tar x -C {released}", cwd=ROOT)
    server.run("kubectl", "apply", "--kustomize=released")
    server.run("kubectl", "config", "set-context", "--current", "--namespace=kibubu")
    before = identities()

    server.shell(manual_block("kubectl apply -k"))
    pods = admit_pods(server)
    assert set(pods) == {"node", "fraud", "edge", "desk"}
    assert [one["name"] for one in pods["node"]["spec"]["containers"]] == ["node"]  # `renew` had all nodes' bundles.
    assert identities() == before
    assert 'violates PodSecurity "restricted' in refusal_of_privileged(server, pods["edge"])

    assert "node.singleStatefulSet: must be true" in upgrade(server, "--install", "--take-ownership", status=1)
    takeover = manual_block("--take-ownership").strip()
    server.shell(f"{takeover} --set=node.singleStatefulSet=true")
    assert {"node", "review", "backup-node-0"} < set(admit_pods(server))
    assert identities().items() > before.items()
