"""Each extra of kibubu-host alone in an environment, and the client alone with the oldest libraries that it allows."""

import re
import shlex
import sys

import pytest

from cluster.host.services import SERVICES
from cluster.operations import lifecycle
from kibubu_shared.admin.layout import Launch, Layout, free_port_base
from kibubu_shared.process.extras import OF_SERVICE
from tests.install.environments import (
    ROOT,
    keep_bytecode,
    kernels,
    make_environment,
    once,
    run,
    site_packages,
    uv,
    wheel,
)
from tests.install.person import Person

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
IMPORT_ALL = """
import importlib, pkgutil, sys
for name in sys.argv[1:]:
    for module in pkgutil.walk_packages(getattr(importlib.import_module(name), "__path__", []), f"{name}."):
        if not module.name.startswith(("fraud.serve", "fraud.review_page")):  # tried apart, below
            importlib.import_module(module.name)
"""
CODE = {
    "": "cluster.commands cluster.host cluster.setup kibubu_shared.admin.tables "
    "kibubu_shared.admin.nodes kibubu_shared.tables",
    "node": "node",
    "edge": "ussd_edge api_edge connectors",
    "console": "console",
    "training": "fraud",
    "pdf": "kibubu_shared.admin.reports.statement_pdf kibubu_shared.admin.reports.customer_statement",
}


def with_extra(extra):
    return once(f"with-{extra}", lambda folder: make_environment(folder, f"{wheel('kibubu-host')}[{extra}]"))


class EachWithItsExtra(Layout):
    def command(self, name):
        python = with_extra(OF_SERVICE.get(name, "node")) / "bin" / "python"
        return [str(python), "-I", *super().command(name)[1:]]  # -I hides the checkout

    def launch(self, name):
        return Launch(environment={"KIBUBU_CACHE": str(kernels())})


@pytest.fixture(scope="module")
def lean_cluster(tmp_path_factory):
    layout = EachWithItsExtra(home=tmp_path_factory.mktemp("lean"), port_base=free_port_base())
    try:
        lifecycle.up(layout, lambda _: None, with_prometheus=False)
        yield layout
    finally:
        lifecycle.down(layout, lambda _: None)


def import_all(person, packages):
    person.types(f"python -c {shlex.quote(IMPORT_ALL)} {packages}")


@pytest.mark.unhurried
@pytest.mark.parametrize("extra", CODE)
def test_an_extra_has_all_that_its_code_imports(tmp_path, extra):
    import_all(Person(with_extra(extra), tmp_path), CODE[extra])
    keep_bytecode(with_extra(extra))


@pytest.mark.unhurried
def test_no_service_carries_the_libraries_for_training():
    for extra, own in {"edge": {"uvicorn"}, "node": {"numba"}, "sidecar": {"numba"}}.items():
        names = {path.name for path in site_packages(with_extra(extra)).iterdir()}
        assert names & {"catboost", "scipy", "polars", "matplotlib", "numba", "uvicorn"} == own


@pytest.mark.unhurried
def test_the_simulator_needs_no_checkout(tmp_path):
    assert "no violation" in Person(with_extra("node"), tmp_path).types("kibubu simulate --seeds 1 --jobs 1")


@pytest.mark.unhurried
@pytest.mark.parametrize(
    ("command", "extras"),
    [("up", "node,edge,fraud"), ("fraud train", "training"), ("simulate", "node")],
)
def test_a_command_says_which_extra_it_lacks(tmp_path, command, extras):
    printed = Person(with_extra(""), tmp_path).types(f"kibubu {command}", status=1)
    assert printed.endswith(f"-m pip install 'kibubu-host[{extras}] @ {wheel('kibubu-host').as_uri()}'\n")
    assert "Traceback" not in printed


@pytest.mark.unhurried
@pytest.mark.parametrize("installed", ["", "sidecar", "edge"])
def test_a_service_says_which_extra_it_lacks(tmp_path, installed):
    person, needed = Person(with_extra(installed), tmp_path), {"node.backup": "node", "fraud.review_page": "console"}
    needed |= {one.module: OF_SERVICE[name] for name, one in SERVICES.items()}
    for module, extra in needed.items():
        if extra != installed:
            printed = person.types(f"python -m {module} --config config.toml", status=1)
            assert printed.endswith(f"pip install 'kibubu-host[{extra}] @ {wheel('kibubu-host').as_uri()}'\n"), module
            assert "Traceback" not in printed


@pytest.mark.unhurried
@pytest.mark.parametrize("command", ["bench --quick", "chaos --kills 1"])
def test_a_host_says_where_to_get_benchmarks_and_chaos_runs(tmp_path, command):
    person = Person(with_extra(""), tmp_path)
    assert "install the kibubu distribution" in person.types(f"kibubu {command}", status=1)
    assert "Not part of kibubu-host" in person.types("kibubu --help")


@pytest.mark.cluster
def test_the_processes_work_with_their_extra_alone_and_the_command_with_none(lean_cluster, tmp_path):
    person = Person(with_extra(""), tmp_path, KIBUBU_HOME=lean_cluster.home, KIBUBU_PORT_BASE=lean_cluster.port_base)
    assert set(lifecycle.running(lean_cluster)) == {"n1", "n2", "n3", "fraud", "edge", "sms", "review", "api"}
    assert "END Sent KES 300.00" in person.types(
        f"curl -s http://{lean_cluster.edge_address}/ussd/africastalking -d sessionId=s1 -d serviceCode='*384*100#' "
        "-d phoneNumber=%2B254712000003 -d networkCode=63902 -d 'text=1*0712000002*300*2468'"
    )
    assert "300.00" in person.types("kibubu statement 254712000003")


@pytest.fixture
def stranger(tmp_path):
    """With the program of docs/operate/install.md."""

    def install(folder):
        uv("venv", "--python", sys.executable, folder)
        lowest = ("--resolution", "lowest", "--only-binary", ":all:")
        uv("pip", "install", "--python", folder, *lowest, f"{wheel('kibubu-client')}[types]")

    environment = tmp_path / "environment"
    environment.symlink_to(once("oldest-client", install))
    manual = (ROOT / "docs" / "operate" / "install.md").read_text(encoding="utf-8")
    (tmp_path / "pay.py").write_text(re.search(r"```python\n(.*?)```", manual, re.DOTALL)[1], encoding="utf-8")
    return Person(environment, tmp_path)


@pytest.mark.cluster
def test_a_strangers_program_pays(lean_cluster, stranger):
    import_all(stranger, "kibubu_client")
    line = shlex.join(["python", "pay.py", str(lean_cluster.certificates), *lean_cluster.api_addresses])
    assert stranger.types(line) == "ok Otieno 700\n"


@pytest.mark.unhurried
def test_mypy_passes_the_program_and_finds_a_wrong_type(stranger):
    program = (stranger.home / "pay.py").read_text(encoding="utf-8")
    (stranger.home / "wrong.py").write_text(program.replace("=50_000", "=500.0"), encoding="utf-8")
    mypy = (sys.executable, "-m", "mypy", "--strict", "--python-executable", "environment/bin/python")
    [error] = re.findall(r".* error: .*", run(*mypy, "pay.py", "wrong.py", cwd=stranger.home, status=1))
    assert re.match(r'wrong.py.*"amount_minor".*"float"', error)
