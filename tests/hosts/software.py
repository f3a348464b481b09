"""Builds the engineer's wheels, and really installs each of them once, so that the hosts' pip can copy the result."""

import shutil
import subprocess
from pathlib import Path

from cluster.packages import TEST_CACHE
from tests.hosts.inside.installer import environment_name
from tests.install import environments as built

RELEASE = "575af78"
RELEASE_GUIDE = "release-install.md"  # The release's own installation guide, beside its wheel.
_EXTRAS = ("", "[node,edge,fraud]")  # What the guides install on the workstation and on the hosts.


def has_release() -> bool:
    command = ["git", "-C", built.ROOT, "cat-file", "-e", f"{RELEASE}^{{commit}}"]
    return bool(shutil.which("git")) and subprocess.run(command, capture_output=True).returncode == 0


def prepare_release(shelf: Path) -> None:
    """Build the release from its commit. Its kernels take minutes to compile, so the tests' cache keeps them."""
    source = shelf / "source"
    source.mkdir()
    built.run("git", "-C", built.ROOT, "archive", "--output", source / "release.tar", RELEASE)
    built.run("tar", "-xf", "release.tar", cwd=source)
    wheel = built.build_wheel(source / "packaging" / "host", shelf / "release")
    shutil.copy(source / "docs" / "hosts" / "install.md", shelf / RELEASE_GUIDE)
    shutil.rmtree(source)
    _install(shelf, wheel, TEST_CACHE / f"kernels-of-{RELEASE}")


def prepare_this_version(shelf: Path) -> None:
    (shelf / "checkout").mkdir()
    _install(shelf, Path(shutil.copy(built.wheel("kibubu-host"), shelf / "checkout")), built.kernels())


def own_packages(site: Path) -> list[Path]:
    patterns = ("kibubu*", "*_edge", "node", "fraud", "cluster", "console", "connectors")
    return [path for pattern in patterns for path in site.glob(pattern)]


def _install(shelf: Path, wheel: Path, kernels: Path) -> None:
    for extras in _EXTRAS:
        folder = built.make_environment(shelf / environment_name(wheel, extras), f"{wheel}{extras}")
        site, python = built.site_packages(folder), folder / "bin" / "python"
        built.run(python, "-m", "compileall", "-q", *own_packages(site))  # As pip does; no service may write there.
        for place, script in built.WARM_UP.items() if extras else ():
            built.run(python, "-c", script, env={"KIBUBU_CACHE": str(kernels)})
            shutil.copytree(kernels, site / place / "__pycache__", dirs_exist_ok=True)
