"""The rules that hold the code together, each shown to be able to fail."""

from __future__ import annotations

import ast
import os
import re
import shutil
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = (
    "node", "kibubu_client", "kibubu_shared", "ussd_edge", "api_edge", "fraud",
    "cluster", "console", "connectors",
)  # fmt: skip
FORBIDDEN_MODULES = {"pickle", "marshal", "shelve", "dill", "cloudpickle", "jsonpickle"}
FORBIDDEN_CALLS = {"eval", "exec", "compile", "__import__"}


def sources() -> list[Path]:
    return [path for package in PACKAGES for path in sorted((ROOT / package).rglob("*.py"))]


def unsafe_lines(source: str) -> list[str]:
    if not any(name in source for name in FORBIDDEN_MODULES | FORBIDDEN_CALLS):
        return []
    found = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            found += [
                f"{node.lineno}: import {a.name}" for a in node.names if a.name.split(".")[0] in FORBIDDEN_MODULES
            ]
        elif isinstance(node, ast.ImportFrom) and (node.module or "").split(".")[0] in FORBIDDEN_MODULES:
            found.append(f"{node.lineno}: from {node.module}")
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in FORBIDDEN_CALLS:
            found.append(f"{node.lineno}: {node.func.id}()")
    return found


def lint_imports(folder: Path) -> subprocess.CompletedProcess[str]:
    program = Path(sys.executable).with_name("lint-imports")
    return subprocess.run(
        [program, "--config", folder / "pyproject.toml", "--no-cache"],
        cwd=folder, env=os.environ | {"PYTHONPATH": str(folder), "COLUMNS": "200"},
        capture_output=True, text=True, check=False,
    )  # fmt: skip


def lint_with_planted(folder: Path, planted: dict[str, str]) -> subprocess.CompletedProcess[str]:
    """Checks a copy of the sources in which each line of `planted` is appended to its file."""
    for package in PACKAGES:
        shutil.copytree(ROOT / package, folder / package, ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "pyproject.toml", folder)
    for module, line in planted.items():
        with (folder / module).open("a", encoding="utf-8") as file:
            file.write(f"\n{line}\n")
    return lint_imports(folder)


def test_imports_point_one_way() -> None:
    result = lint_imports(ROOT)
    assert result.returncode == 0, result.stdout


PLANTED = {  # by contract: a folder, and a module that a new file in that folder must not import
    "a node's layers": ("node/ledger", "node.storage.books.ledger_store"),
    "the layers of a node's services": ("node/service/payments", "node.service.product"),
    "a product imports another only": ("node/products/bills", "node.products.vouchers.product"),
    "the outputs import a product only": ("node/outputs", "node.products.vouchers.product"),
    "only storage imports lmdb": ("node/service/rpc", "lmdb"),
    "only consensus imports pysyncobj": ("node/storage", "pysyncobj"),
    "only fraud imports catboost": ("cluster", "catboost"),
    "the ledger, the payments and the menu are pure": ("node/payments", "pathlib"),
    "processes share nothing of a node": ("fraud", "node.payments.kinds"),
    "the client, the edge and the nodes": ("ussd_edge", "kibubu_shared.admin.ids"),
    "the public client stands alone": ("kibubu_client", "kibubu_shared.process.start"),
    "how a process starts knows no process": ("kibubu_shared/process", "ussd_edge.app"),
    "the reader of tables knows no process": ("kibubu_shared/tables", "ussd_edge.app"),
    "the edge knows no node": ("ussd_edge", "node.ledger.statuses"),
    "the API edge knows neither node nor menu": ("api_edge", "node.ledger.statuses"),
    "only the connector's configuration": ("connectors/simulator", "connectors.adapters.reloadly"),
    "nobody knows the console": ("kibubu_shared/admin", "console.labels"),
    "a dialect is known only in its own folder": ("api_edge", "api_edge.dialects.mtn.formats"),
    "no dialect knows another": ("api_edge/dialects/mtn", "api_edge.dialects.daraja.formats"),
    "the checker of chaos has a model of its own": ("cluster/chaos/checker", "node.ledger.statuses"),
    "no module or folder is in an import cycle": ("node/service/records", "node.service.payments.view"),
    "the console and the administration library": ("console", "cluster.output"),
    "the operator's commands import no benchmark": ("cluster/commands", "cluster.bench.run"),
    "outgoing HTTP calls use one library": ("ussd_edge", "httpx"),
}


def test_a_planted_import_breaks_each_contract(tmp_path: Path) -> None:
    planted = {f"{folder}/planted_{n}.py": f"import {module}" for n, (folder, module) in enumerate(PLANTED.values())}
    report = lint_with_planted(tmp_path, planted).stdout
    assert f"Contracts: 0 kept, {len(PLANTED)} broken" in report, report
    lines = report.splitlines()
    assert [name for name in PLANTED if not any(one.startswith(name) and "BROKEN" in one for one in lines)] == []


def test_a_planted_import_cycle_is_found_in_every_package(tmp_path: Path) -> None:
    folders = (*PACKAGES, "node/storage/books", "node/service/payments", "cluster/chaos/checker")
    planted = {
        f"{folder}/{one}.py": f"import {folder.replace('/', '.')}.{other}"
        for folder in folders
        for one, other in (("planted_a", "planted_b"), ("planted_b", "planted_a"))
    }
    report = lint_with_planted(tmp_path, planted).stdout
    assert "in an import cycle with its siblings BROKEN" in report
    assert [folder for folder in folders if f"No cycles are allowed in {folder.replace('/', '.')}." not in report] == []


def repeated_class_names(files: dict[str, str]) -> dict[str, list[str]]:
    """The classes whose name occurs more than once in a package. A folder of `node` or `kibubu_shared` is one too."""
    defined = defaultdict(list)
    for path, source in files.items():
        folders = Path(path).parent.parts
        package = ".".join(folders[: 2 if folders[0] in ("node", "kibubu_shared") else 1])
        for node in ast.parse(source).body:
            if isinstance(node, ast.ClassDef):
                defined[f"{package}: {node.name}"].append(path)
    return {name: paths for name, paths in defined.items() if len(paths) > 1}


def test_no_two_classes_of_a_package_share_a_name() -> None:
    files = {path.relative_to(ROOT).as_posix(): path.read_text(encoding="utf-8") for path in sources()}
    assert repeated_class_names(files) == {}


def test_a_planted_second_class_name_is_found() -> None:
    paths = ("cluster/bench/a.py", "cluster/chaos/b.py", "console/c.py", "node/ledger/d.py", "node/storage/e.py")
    assert repeated_class_names(dict.fromkeys(paths, "class Step: ...")) == {"cluster: Step": list(paths[:2])}


def test_nothing_unpickles_or_evaluates() -> None:
    found = {str(path): lines for path in sources() if (lines := unsafe_lines(path.read_text(encoding="utf-8")))}
    assert not found


@pytest.mark.parametrize("planted", ["import pickle", "from marshal import loads", "eval('1')", "import shelve as s"])
def test_a_planted_unsafe_line_is_found(planted: str) -> None:
    assert unsafe_lines(f"x = 1\n{planted}\n")


def test_stubs_are_fresh(tmp_path: Path) -> None:
    protos = sorted((ROOT / "proto" / "kibubu").rglob("*.proto"))
    assert protos
    relative = [str(proto.relative_to(ROOT)) for proto in protos]
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    outs = [f"--{kind}_out={tmp_path}" for kind in ("python", "grpc_python", "mypy", "mypy_grpc")]
    subprocess.run(
        [sys.executable, "-m", "grpc_tools.protoc", "-I", "proto", *outs, *relative],
        cwd=ROOT, env=os.environ | {"PATH": path}, check=True, capture_output=True,
    )  # fmt: skip
    made = {p.relative_to(tmp_path): p.read_bytes() for p in tmp_path.rglob("*_pb2*")}
    stored_in = ROOT / "proto" / "gen"
    stored = {
        p.relative_to(stored_in): p.read_bytes() for p in stored_in.rglob("*_pb2*") if "__pycache__" not in p.parts
    }
    assert made.keys() == stored.keys()
    assert [str(name) for name in made if made[name] != stored[name]] == [], "run `make proto`"


def test_every_dependency_is_pinned_with_hashes() -> None:
    lock = (ROOT / "requirements.lock").read_text(encoding="utf-8")
    requirements = [line for line in lock.splitlines() if line and not line.startswith((" ", "#"))]
    assert len(requirements) > 40
    assert all("==" in line for line in requirements)
    assert lock.count("--hash=sha256:") >= len(requirements)
    assert "://" not in lock
    project = (ROOT / "pyproject.toml").read_text(encoding="utf-8")
    for line in requirements:
        name, version = line.split(" ")[0].split(";")[0].split("==")
        if f'"{name}==' in project:
            assert f'"{name}=={version}"' in project, f"requirements.lock has {line}; run `make lock`"


def test_every_product_uses_the_same_file_names() -> None:
    """The manual's table gives each name's role. A role that outgrows one file becomes a folder of that name."""
    manual = (ROOT / "docs" / "internals" / "adding-a-product.md").read_text(encoding="utf-8")
    roles = {*re.findall(r"^\| `(\w+)\.py` \|", manual, re.MULTILINE), "__init__", "__pycache__"}
    assert [path for path in (ROOT / "node" / "products").glob("[!_]*/*") if path.stem not in roles] == []
