"""Builds the images of deploy/compose.yaml with buildah, and makes the commands that run programs in them.

The base image is a stand-in, made from `debian_base` and this checkout's Python, so that the tests need no registry.
buildah isolates a container with chroot, which needs no container engine.
"""

import json
import os
import re
import shlex
import shutil
import ssl
import sys
from collections.abc import Mapping
from pathlib import Path
from sysconfig import get_python_version

import pytest
import yaml

from cluster.packages import NETAVARK
from tests.install.debian_base import debian_base, why_no_debian_base
from tests.install.deploy.chart import DEPLOY, program
from tests.install.deploy.isolation import UNSHARE, skip_without_namespaces
from tests.install.environments import kept, link_or_copy, once, run, uv_variables

COMPOSE = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]
USER_ID = 10001
_DOCKERFILE = DEPLOY / "Dockerfile"
_ALL_VARIABLE = "KIBUBU_ALL_IMAGES"
# The only folders of an image that its user may write to. A read-only root file system takes them away.
_WRITABLE = ("/backup", "/config", "/tmp", "/var/lib/kibubu", "/var/tmp")
_LIMITS = ("--ulimit=nofile=4096:4096", "--ulimit=nproc=4096:4096")  # The defaults exceed what some machines allow.
_STAND_IN = """
container=$(buildah from scratch)
root=$(buildah mount $container)
cp -a "$1/." "$root"
cp -r etc "$root"
[ "$2" = /usr ] || { mkdir -p "$root/opt/python" && cp -a "$2/." "$root/opt/python"; }
python=$(chroot "$root" find /opt /usr -path "*/bin/python$3" -print -quit)
# This is a script, because an environment that is made through a symbolic link cannot find the standard library.
{ echo '#!/bin/sh'; echo "exec $python" '"$@"'; } > "$root/usr/bin/python"
chmod 755 "$root/usr/bin/python"
chroot "$root" dpkg --purge curl restic
buildah commit --quiet --rm $container stand-in
"""


class Images:
    """A store of images in a folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.buildah = folder / "buildah"

    def command(self, image: str, mounts: Mapping[str, str], variables: Mapping[str, str], *options: str) -> list[str]:
        """Return the start of a command that runs in a new container, as the image's user and in the caller's network.

        `mounts` maps each path in the container to `FOLDER` or `FOLDER:ro`.
        """
        image = image.rpartition("/")[2]
        skip_without(image)
        mounts = dict.fromkeys(_WRITABLE, f"{self.folder / 'empty'}:ro") | dict(mounts)
        words = [str(self.buildah), "run", "--network=host", "--no-hosts", "--cap-drop=all", *options]
        for target, source in sorted(mounts.items()):
            folder, colon, mode = source.partition(":")
            words.append(f"--volume={folder}:{target}{colon}{mode}")
        words += [f"--env={name}={value}" for name, value in variables.items()]
        container = f"$({self.buildah} from --pull=never {' '.join(_LIMITS)} {image})"
        return ["sh", "-c", f'exec {shlex.join(words)} {container} -- "$@"', "container"]


def _is_wanted(image: str) -> bool:
    """Return whether this run builds an image. The smallest is always built, and it runs five of the eight services."""
    return image == COMPOSE["edge"]["image"] or os.environ.get(_ALL_VARIABLE) == "1"


def skip_without(image: str) -> None:
    if not _is_wanted(image):
        pytest.skip(f"building {image} takes minutes; {_ALL_VARIABLE}=1 builds it")


def built_images() -> Images:
    """Return the images, which are built once for all lanes of tests/run."""
    program("buildah")
    skip_without_namespaces()
    if not Path(NETAVARK).exists():
        pytest.skip(f"buildah needs {NETAVARK}; `make packages` installs it with apt")
    if reason := why_no_debian_base():
        pytest.skip(reason)
    return Images(once("images", _build))


def _build(folder: Path) -> None:
    _configure(folder)
    files = (Path(__file__), _DOCKERFILE, *sorted((folder / "etc").iterdir()))
    inputs = (debian_base(), sys.version, run(folder / "buildah", "--version"), *map(Path.read_bytes, files))
    link_or_copy(kept("image-layers", inputs, _build_first_layers) / "store", into=folder)
    for lock in [*folder.glob("store/*.lock"), *folder.glob("store/*/*.lock")]:  # buildah writes these in place.
        Path(shutil.copy(lock, folder / "own")).replace(lock)
    for service in COMPOSE.values():
        if (build := service.get("build")) and _is_wanted(service["image"]):
            context = (DEPLOY / build["context"]).resolve()
            arguments = (f"--build-arg={name}={value}" for name, value in build["args"].items())
            _build_image(folder, context, context / build["dockerfile"], f"--tag={service['image']}", *arguments)


def _build_first_layers(folder: Path) -> None:
    """Build the base image and the steps that read no source, which buildah then finds in its cache of layers."""
    _configure(folder)
    _run(folder, "sh", "-ec", _STAND_IN, "stand-in", debian_base(), sys.base_prefix, get_python_version(), cwd=folder)
    (folder / "Dockerfile").write_text(re.search(r"(?ms)^FROM python.*?^(?=ARG )", _DOCKERFILE.read_text())[0])
    _build_image(folder, folder / "empty", folder / "Dockerfile")


def _build_image(folder: Path, context: Path, dockerfile: Path, *options: str) -> None:
    [base] = set(re.findall(r"^FROM (python\S+)", dockerfile.read_text(), re.MULTILINE))
    _run(
        folder, "buildah", "build", "--layers", "--pull=never", "--network=host", *_LIMITS, *options,
        f"--build-context={base}=container-image://localhost/stand-in", f"--file={dockerfile}", ".", cwd=context,
    )  # fmt: skip


def _run(folder: Path, *command, cwd: Path) -> None:
    run(*UNSHARE, *command, env={"PATH": f"{folder}:/usr/sbin:/usr/bin:/sbin:/bin"}, cwd=cwd)


def _configure(folder: Path) -> None:
    """Write a `buildah` that uses only this folder, and the files that let pip in the base image reach its index."""
    (folder / "empty").mkdir()
    (folder / "containers.conf").write_text(f'[engine]\nhelper_binaries_dir = ["{Path(NETAVARK).parent}"]\n')
    (folder / "buildah").write_text(
        f"#!/bin/sh\nexport BUILDAH_ISOLATION=chroot CONTAINERS_CONF={folder}/containers.conf\n"
        f"export HOME={folder} TMPDIR={folder}\n"
        f'exec {program("buildah")} --root={folder}/store --runroot={folder}/run --storage-driver=overlay "$@"\n'
    )
    (folder / "buildah").chmod(0o755)
    own_images = {"containers-storage": {"": [{"type": "insecureAcceptAnything"}]}}
    policy = {"default": [{"type": "reject"}], "transports": own_images}
    (folder / ".config/containers").mkdir(parents=True)
    (folder / ".config/containers/policy.json").write_text(json.dumps(policy))

    variables = uv_variables()
    (folder / "etc").mkdir()
    certificates = variables.get("SSL_CERT_FILE") or ssl.get_default_verify_paths().cafile
    (folder / "etc/pip.crt").write_bytes(Path(certificates).read_bytes())
    settings = {"index-url": variables.get("UV_INDEX_URL"), "proxy": variables.get("HTTPS_PROXY")}
    settings |= {"cert": "/etc/pip.crt", "timeout": "180", "compile": "no"}  # Compiling would double the build's time.
    lines = [f"{name} = {value}\n" for name, value in settings.items() if value]
    (folder / "etc/pip.conf").write_text("".join(["[global]\n", *lines]))
