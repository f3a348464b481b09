"""Keeps test hosts up, to try a page without the whole test. As root:

python -m tests.hosts up [release]      prints ROOM, and holds its machines until it is ended
python -m tests.hosts ROOM STEP...      install, watching, replace, keys, growth, backups;
                                        install_release, upgrade, services;
                                        PAGE.md, or 'PAGE.md#A heading', without load or checks;
                                        sync: copies this checkout's code over the installed one
python -m tests.hosts ROOM on host1 'journalctl -u kibubu-node -n 20'
"""

import filecmp
import shutil
import signal
import sys
from pathlib import Path

from tests.hosts import software, upgrading, years
from tests.hosts.inside.installer import environment_name
from tests.hosts.machines import Machine, machine_room, why_impossible
from tests.hosts.sites import Site
from tests.install.environments import ROOT, WARM_UP, kernels, run


def up(*, with_release: bool) -> None:
    with machine_room() as room:
        site = Site(room)
        site.power_on()
        if with_release:
            software.prepare_release(site.shelf)
        software.prepare_this_version(site.shelf)
        print(room, flush=True)
        signal.pause()


def sync(site: Site) -> None:
    (wheel,) = site.shelf.glob("checkout/*.whl")
    folders = [*site.shelf.glob(f"{environment_name(wheel, '')}*"), *site.home.glob(".local/opt/*")]
    folders += [host.path("/opt/kibubu/current") for host in site.hosts]
    installed = [one.parent for folder in folders for one in folder.glob("lib/*/*/kibubu_host-*")]
    for name in run("git", "ls-files", "--cached", "--others", "--exclude-standard", cwd=ROOT).splitlines():
        inside = Path(name.removeprefix("proto/gen/"))
        for target in (folder / inside for folder in installed if (folder / inside.parts[0]).is_dir()):
            if not (target.exists() and filecmp.cmp(ROOT / name, target)):
                target.parent.mkdir(parents=True, exist_ok=True)
                target.unlink(missing_ok=True)  # It may be a hard link into uv's cache.
                shutil.copy(ROOT / name, target)
    for cache in (folder / place / "__pycache__" for folder in installed for place in WARM_UP):
        shutil.copytree(kernels(), cache, dirs_exist_ok=True, ignore=shutil.ignore_patterns("lock*"))
    run(sys.executable, "-m", "compileall", "-q", *(path for one in installed for path in software.own_packages(one)))


def main(room: str = "", *words: str) -> int | str | None:
    if room == "up":
        return why_impossible() or up(with_release="release" in words)
    if not words:
        return __doc__
    if words[0] == "on":
        code, output = Machine(Path(room), words[1]).call(words[2])
        print(output, end="")
        return code
    site = Site(Path(room))
    steps = {
        step.__name__: step
        for step in (*years.PAGES, years.services, upgrading.install_release, upgrading.upgrade, sync)
    }
    for word in words:
        name, _, section = word.partition("#")
        if word in steps:
            steps[word](site)
        elif section:
            site.page(name).follow_only(section)
        else:
            site.page(name).follow()
    return None


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
