"""The `kibubu` command imports only what the work at hand needs."""

import ast
import os
import subprocess
import sys
from pathlib import Path

from cluster.commands import lazy
from cluster.setup.config_files import prepare
from kibubu_shared.admin.layout import Layout

_EVERY_HELP = """
def walk(command, words):
    assert run(*words, "--help") == 0 and run(*words, "--nonsense") == 2, words
    typed = {"COMP_WORDS": " ".join(["kibubu", *words, "-"]), "COMP_CWORD": str(len(words) + 1)}
    assert run(env={"_KIBUBU_COMPLETE": "bash_complete", **typed}) == 0, words
    for name, inner in getattr(command, "commands", {}).items():
        walk(inner, [*words, name])

walk(main, [])
assert run("--version") == run("completion", "zsh") == 0
"""
_WITHOUT_ANSWERS = """
from kibubu_shared.admin import calls

def no_leader(*_):
    raise calls.NotAppliedError

calls.Caller.leader = no_leader
for line in ("balance #1", "transfer #1 #2 5", "account freeze #1", "pay payout till:1 2 5 --pin 1", "api key list"):
    assert run(*line.split()) == 3, line
"""


def imported_by(script: str, home: Path) -> set[str]:
    program = f"""
import sys
from click.testing import CliRunner
before = set(sys.modules)
from cluster.cli import main

def run(*words, env=None):
    return CliRunner().invoke(main, words, env=env, prog_name="kibubu").exit_code
{script}
print(*set(sys.modules) - before)
"""
    environment = os.environ | {"KIBUBU_HOME": str(home)}
    return set(subprocess.check_output([sys.executable, "-c", program], text=True, env=environment).split())


def test_help_usage_errors_and_completion_import_no_library_but_click(tmp_path: Path) -> None:
    imported = imported_by(_EVERY_HELP, tmp_path)
    packages = {name.partition(".")[0] for name in imported} - sys.stdlib_module_names
    assert packages == {"click", "cluster", "kibubu_client", "kibubu_shared"}
    assert not imported & {"asyncio", "ssl", "cluster.operations", "cluster.setup"}


def test_slow_libraries_are_imported_only_when_needed(tmp_path: Path) -> None:
    prepare(Layout(tmp_path, 23_000))
    imported = imported_by(_WITHOUT_ANSWERS, tmp_path)
    assert "grpc" in imported
    assert not imported & {
        "catboost",
        "fpdf",
        "matplotlib",
        "numba",
        "numpy",
        "pandas",
        "phonenumbers",
        "rich",
        "sklearn",
    }


def test_lazy_modules_are_those_that_type_checkers_see() -> None:
    (checked,) = (one for one in ast.parse(Path(lazy.__file__).read_bytes()).body if isinstance(one, ast.If))
    imports = [one for one in checked.body if isinstance(one, ast.ImportFrom)]
    paths = {name.asname or name.name: f"{one.module}.{name.name}" for one in imports for name in one.names}
    assert paths == {name: one._path for name, one in vars(lazy).items() if isinstance(one, lazy._LazyModule)}
