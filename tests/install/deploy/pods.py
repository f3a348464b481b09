"""Runs the chart's pods in their images, in place of a kubelet: volumes are folders, and all pods share one network."""

import os
import re
import shlex
import shutil
from pathlib import Path

from tests.install.deploy.chart import POSTGRESQL, REDIS, command_of, pod_templates
from tests.install.deploy.images import COMPOSE, USER_ID, Images
from tests.install.deploy.isolation import Isolated
from tests.install.environments import kernels

_DATA = "/var/lib/kibubu"
# A stand-in for `kubectl exec`, which runs a command with the image, mounts and variables of a pod's container.
_KUBECTL = """#!/bin/sh
container=first
while shift; [ "$1" != -- ]; do
  case $1 in
    -i) ;;
    -c) shift; container=$1;;
    --container=*) container=${1#*=};;
    *) pod=${1#deploy/};;
  esac
done
shift
exec "$HOME/pods/$pod/$container" "$@"
"""


class Pods:
    """The pods of one namespace. Their secrets come from the plan's folder, and `kubectl exec` enters them."""

    def __init__(self, network: Isolated, images: Images, plan_folder: Path) -> None:
        self._network, self._images, self._plan_folder = network, images, plan_folder
        self._folder = network.folder
        self._specs: dict[str, dict] = {}
        (self._folder / "bin").mkdir()
        _write_script(self._folder / "bin/kubectl", _KUBECTL)
        network.environment["PATH"] = f"{self._folder}/bin:{network.environment['PATH']}"
        names = ("localhost", REDIS, POSTGRESQL, *COMPOSE)
        (self._folder / "hosts").write_text("".join(f"127.0.0.1 {name}\n" for name in names))

    def create(self, objects: list[dict], workload: str) -> str:
        """Create a workload's first pod, run its init containers, and return its name."""
        spec = pod_templates(objects)[workload]["spec"]
        is_stateful = any(one["kind"] == "StatefulSet" and one["metadata"]["name"] == workload for one in objects)
        pod = f"{workload}-0" if is_stateful else workload
        self._specs[pod], folder = spec, self._folder / "pods" / pod
        names = {"data", *(one["name"] for one in spec["volumes"])}  # A StatefulSet claims the volume `data`.
        volumes = {name: _make_volume(folder / "volumes" / name) for name in names}
        shutil.copytree(kernels(), volumes["data"] / "cache")  # Compiling would take minutes.
        os.chown(volumes["data"] / "cache", USER_ID, USER_ID)
        self.update_secrets(pod)
        for container in (*spec.get("initContainers", ()), *spec["containers"]):
            _write_script(folder / container["name"], self._script(pod, workload, container, volumes))
        (folder / "first").symlink_to(spec["containers"][0]["name"])
        for container in spec.get("initContainers", ()):
            self._network.run(*self.command(pod, container["name"]))
        return pod

    def update_secrets(self, pod: str) -> None:
        for volume in self._specs[pod]["volumes"]:
            if secret := volume.get("secret"):
                for bundle in self._plan_folder.glob(f"bundles/{secret['secretName']}*.tar"):
                    copy = self._folder / "pods" / pod / "volumes" / volume["name"] / bundle.name
                    shutil.copyfile(bundle, copy)
                    os.chown(copy, 0, USER_ID)
                    copy.chmod(secret["defaultMode"])

    def command(self, pod: str, name: str) -> list:
        """Return the command line that runs a container's own command."""
        spec = self._specs[pod]
        [container] = [one for one in (*spec.get("initContainers", ()), *spec["containers"]) if one["name"] == name]
        return [self._folder / "pods" / pod / name, *command_of(container)]

    def start(self, pod: str, name: str) -> None:
        self._network.start(f"{pod}.{name}", *self.command(pod, name))

    def probe(self, pod: str, *kinds: str) -> None:
        """Run these probes of the pod's first container, where it has them. Raise AssertionError if one fails."""
        container = self._specs[pod]["containers"][0]
        ports = {one["name"]: one["containerPort"] for one in container["ports"]}
        for probe in filter(None, map(container.get, kinds)):
            if request := probe.get("httpGet"):
                headers = [f"-H{one['name']}: {one['value']}" for one in request.get("httpHeaders", ())]
                self._network.run("curl", "-fsS", *headers, f"127.0.0.1:{ports[request['port']]}{request['path']}")
            elif socket := probe.get("tcpSocket"):
                self._network.shell(f": > /dev/tcp/127.0.0.1/{ports[socket['port']]}")
            else:
                self._network.run("kubectl", "exec", pod, "--", *probe["exec"]["command"])

    def _script(self, pod: str, workload: str, container: dict, volumes: dict[str, Path]) -> str:
        mounts = {"/etc/hosts": f"{self._folder}/hosts:ro"}
        for mount in container["volumeMounts"]:
            source = volumes[mount["name"]] / mount.get("subPathExpr", "").replace("$(POD)", pod)
            mounts[mount["mountPath"]] = f"{source}:ro" if mount.get("readOnly") else str(source)
        if workload in COMPOSE and not any(one.endswith(_DATA) for one in COMPOSE[workload]["volumes"]):
            mounts.pop(_DATA, None)  # The same command must work in Compose, which gives this service no such volume.
        # The test's images have no bytecode, so their containers share what they compile.
        mounts["/bytecode"] = str(
            _make_volume(self._images.folder / "bytecode" / re.sub(r".*/|:.*", "", container["image"]))
        )
        variables = {"PYTHONPYCACHEPREFIX": "/bytecode"}
        variables |= {one["name"]: one["value"] for one in container.get("env", ()) if "value" in one}
        for source in container.get("envFrom", ()):
            lines = (self._plan_folder / f"{source['secretRef']['name']}.env").read_text().splitlines()
            variables |= dict(line.split("=", 1) for line in lines)
        options = [f"--workingdir={container['workingDir']}"] if "workingDir" in container else []
        command = self._images.command(container["image"], mounts, variables, *options)
        return f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n'


def _make_volume(folder: Path) -> Path:
    """Make a folder with the owner and the mode that `fsGroup` gives a volume."""
    folder.mkdir(parents=True, exist_ok=True)
    os.chown(folder, 0, USER_ID)
    folder.chmod(0o2775)
    return folder


def _write_script(path: Path, text: str) -> None:
    path.write_text(text)
    path.chmod(0o755)
