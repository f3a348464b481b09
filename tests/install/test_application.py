"""Wheel, sdist and git URL, each by pip into an environment of its own, each with another Python if there is one."""

import re
import sys
from pathlib import Path

import pytest

from tests.install.environments import (
    ROOT,
    WARM_UP,
    bring_bytecode,
    keep_bytecode,
    make_environment,
    once,
    run,
    scratch,
    sdist,
    site_packages,
    wheel,
)
from tests.install.person import PROJECT, Person, other_pythons
from tests.kernels import KEPT

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
SERVICES = "node.wiring, ussd_edge.__main__, ussd_edge.sms.__main__, api_edge.__main__"


def git_url():
    """Of a repository with the files as they are now, committed or not."""
    repository = scratch() / "kibubu.git"
    git = ("git", f"--git-dir={repository}", f"--work-tree={ROOT}", "-c", "commit.gpgsign=false")
    run("git", "init", "--bare", repository)
    run(*git, "config", "core.compression", "0")
    run(*git, "add", "--all", cwd=ROOT)
    run(*git, "-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "--message=all", cwd=ROOT)
    return f"git+{repository.as_uri()}"


SOURCES = {"wheel": lambda: wheel("kibubu"), "sdist": lambda: sdist("kibubu"), "git": git_url}


def python_for(source):
    return dict(zip(("git", "sdist"), reversed(other_pythons()), strict=False)).get(source, sys.executable)


def person_with(environment, python, home):
    """The kernels of another Python are kept in the tests' cache, for the next run."""
    variables = {} if python == sys.executable else {"KIBUBU_CACHE": KEPT}
    return Person(environment, home, **variables)


def files_in(environment):
    files = (path for path in environment.rglob("*") if path.suffix != ".pyc" and not path.is_dir())
    return {path: path.lstat().st_mtime_ns for path in files}


def installed_from(source, python):
    """With the kernels and the bytecode of another Python compiled, so `up` does not spend its time limit on them."""

    def install(folder):
        environment = make_environment(folder / "environment", wheel("kibubu"), python=python, dependencies_only=True)
        pip = run(environment / "bin" / "pip", "install", "--no-compile", SOURCES[source]())
        assert f"Successfully installed kibubu-{PROJECT['version']}\n" in pip
        bring_bytecode(environment)
        if python != sys.executable:
            before, script = files_in(environment), "; ".join([*WARM_UP.values(), f"import {SERVICES}"])
            person_with(environment, python, folder / "home").types(f"python -c '{script}'")
            assert files_in(environment) == before

    return once(f"{source}-{Path(python).name}", install) / "environment"


@pytest.mark.unhurried
@pytest.mark.parametrize("python", [sys.executable, *other_pythons()], ids=lambda python: Path(python).name)
def test_it_installs_and_its_kernels_compile_and_run_with_every_python(python):
    """Unless the tests' cache has these kernels, this takes minutes of idle time, before a cluster needs them."""
    for source in [source for source in SOURCES if python_for(source) == python] or ["wheel"]:
        installed_from(source, python)


@pytest.mark.unhurried
def test_training_is_an_extra_whose_installation_is_printed(tmp_path):
    environment = installed_from("wheel", sys.executable)
    names = {path.name for path in site_packages(environment).iterdir()}
    assert not names & {"catboost", "scipy", "pandas", "pyarrow", "polars", "lightgbm", "sklearn"}
    assert not names & {"tigerbeetle", "nats", "confluent_kafka", "pkcs11"}
    printed = Person(environment, tmp_path).types("kibubu fraud train", status=1)
    assert printed.endswith(f"-m pip install 'kibubu[training] @ {wheel('kibubu').as_uri()}'\n")


@pytest.mark.cluster
@pytest.mark.parametrize("source", SOURCES)
def test_up_a_payment_down(tmp_path, source):
    python = python_for(source)
    environment = installed_from(source, python)
    installed, person = files_in(environment), person_with(environment, python, tmp_path / "home")
    try:
        up = person.types("kibubu up --no-prometheus")
        assert "END Sent KES 500.00 to Otieno" in person.types(re.search(r"curl .*/ussd/.*", up)[0])
        assert "254712000001 has 8,993.00" in person.types(re.search(r"^ +kibubu transfer .*", up, re.MULTILINE)[0])
    finally:
        down = person.types("kibubu down")
    assert "stopped n1" in down
    assert ".venv" not in up
    assert files_in(environment) == installed
    keep_bytecode(environment)

    home = person.home / ".local" / "share" / "kibubu"
    home.rename(site_packages(environment) / ".kibubu")  # where release 0.1.0 had it
    assert f"It is in {home} now" in person.types("kibubu down")
    assert (home / "data" / "n1" / "ledger" / "data.mdb").exists()
