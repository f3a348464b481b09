"""The wheels that the engineer starts with, each really installed once, for the hosts' pip to lay down."""

import re
import shutil
import subprocess
from pathlib import Path

from tests.hosts.inside.programs import environment_name
from tests.hosts.manual import MANUAL, page_names
from tests.install import environments as built

RELEASE = "115e40f"


def has_release() -> bool:
    command = ["git", "-C", built.ROOT, "cat-file", "-e", f"{RELEASE}^{{commit}}"]
    return bool(shutil.which("git")) and subprocess.run(command, capture_output=True).returncode == 0


def prepare_release(shelf: Path) -> Path:
    source = shelf / "source"
    source.mkdir()
    built.run("git", "-C", built.ROOT, "archive", "--output", source / "release.tar", RELEASE)
    built.run("tar", "-xf", "release.tar", cwd=source)
    wheel = Path(shutil.copy(built.build_wheel(source, source / "dist"), shelf))
    shutil.rmtree(source)
    _install(shelf, wheel, "")
    return wheel


def prepare_this_version(shelf: Path) -> None:
    """With each set of extras that a page installs."""
    wheel = Path(shutil.copy(built.wheel("kibubu-host"), shelf))
    manual = "".join((MANUAL / name).read_text(encoding="utf-8") for name in page_names())
    for extras in set(re.findall(rf"pip install \S*{re.escape(wheel.name)}(\[[a-z,]+\])?", manual)):
        folder = _install(shelf, wheel, extras)
        for place, script in built.WARM_UP.items():
            if place.partition("/")[0] in extras:
                cache = built.site_packages(folder) / place / "__pycache__"
                shutil.copytree(built.kernels(), cache, dirs_exist_ok=True)
                built.run(folder / "bin" / "python", "-c", script, env={"KIBUBU_CACHE": str(cache)})


def own_packages(site: Path) -> list[Path]:
    patterns = ("kibubu*", "*_edge", "node", "fraud", "cluster", "console", "connectors")
    return [path for pattern in patterns for path in site.glob(pattern)]


def _install(shelf: Path, wheel: Path, extras: str) -> Path:
    folder = built.make_environment(shelf / environment_name(wheel, extras), f"{wheel}{extras}")
    own = own_packages(built.site_packages(folder))
    built.run(folder / "bin" / "python", "-m", "compileall", "-q", *own)  # as pip does; no service may write there
    return folder
