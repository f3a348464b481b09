"""Wheel, sdist and git URL, each by pip into an environment of its own, each with another Python if there is one."""

import re
import sys

import pytest

from node.ledger.compiled import cache
from tests.install.environments import ROOT, bring_bytecode, make_environment, run, scratch, sdist, site_packages, wheel
from tests.install.person import PROJECT, Person, other_pythons

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
COMPILE = "python -c 'from node.warm_up import warm_up; warm_up()'"


def git_url():
    """Of a repository with the files as they are now, committed or not."""
    repository = scratch() / "kibubu.git"
    git = ("git", f"--git-dir={repository}", f"--work-tree={ROOT}", "-c", "commit.gpgsign=false")
    run("git", "init", "--bare", repository)
    run(*git, "add", "--all", cwd=ROOT)
    run(*git, "-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "--message=all", cwd=ROOT)
    return f"git+{repository.as_uri()}"


SOURCES = {"wheel": lambda: wheel("kibubu"), "sdist": lambda: sdist("kibubu"), "git": git_url}


def python_for(source):
    return dict(zip(("git", "sdist"), reversed(other_pythons()), strict=False)).get(source, sys.executable)


def person_with(environment, python):
    """The kernels of another Python are kept beside the checkout's own, where each lane of tests finds them."""
    variables = {} if python == sys.executable else {"KIBUBU_CACHE": cache.folder.parent}
    return Person(environment, environment.with_name("home"), **variables)


def files_in(environment):
    files = (path for path in environment.rglob("*") if path.suffix != ".pyc" and not path.is_dir())
    return {path: path.lstat().st_mtime_ns for path in files}


@pytest.mark.unhurried
@pytest.mark.parametrize("python", other_pythons(), ids=lambda python: python.rpartition("/")[2])
def test_the_kernels_compile_and_run_with_every_python(tmp_path, python):
    """This takes a minute or two of idle time, which the clusters below then need not wait for."""
    person = person_with(make_environment(tmp_path / "environment", wheel("kibubu"), python=python), python)
    person.types(COMPILE)


@pytest.mark.cluster
@pytest.mark.parametrize("source", SOURCES)
def test_up_a_payment_down(tmp_path, source):
    python = python_for(source)
    environment = make_environment(tmp_path / "environment", wheel("kibubu"), python=python, dependencies_only=True)
    pip = run(environment / "bin" / "pip", "install", "--no-compile", SOURCES[source]())
    assert f"Successfully installed kibubu-{PROJECT['version']}\n" in pip
    bring_bytecode(environment)
    installed, person = files_in(environment), person_with(environment, python)
    if python != sys.executable:  # whichever lane comes first, `up` does not spend its time limit in the compiler
        person.types(COMPILE)
    try:
        up = person.types("kibubu up --no-prometheus")
        assert "END Sent KES 500.00 to Otieno" in person.types(re.search(r"curl .*/ussd/.*", up)[0])
        assert "254712000001 has 8,993.00" in person.types(re.search(r"^ +kibubu transfer .*", up, re.MULTILINE)[0])
    finally:
        down = person.types("kibubu down")
    assert "stopped n1" in down
    assert ".venv" not in up
    assert files_in(environment) == installed

    home = person.home / ".local" / "share" / "kibubu"
    home.rename(site_packages(environment) / ".kibubu")  # where release 0.1.0 had it
    assert f"It is in {home} now" in person.types("kibubu down")
    assert (home / "data" / "n1" / "ledger" / "data.mdb").exists()
