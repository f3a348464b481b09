"""Compiled kernels follow their sources wherever they are kept, and only code that nobody else could write is run."""

from __future__ import annotations

import ast
import fcntl
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from fraud import compiled as fraud_compiled
from kibubu_shared.process import kernel_cache
from kibubu_shared.process.kernel_cache import UNUSED_S_MAX, KernelCache
from node.ledger import compiled as ledger_compiled

ROOT = Path(__file__).parents[3]
RULE = "from node.ledger.compiled import inlined\n\n\n@inlined\ndef least():\n    return {least}\n"
KERNEL = """from node.ledger.compiled import njit
from node.ledger.rule import least


@njit
def takes(amount_minor):
    return amount_minor >= least()
"""
ASK = """
import sys
from pathlib import Path
from kibubu_shared.process.kernel_cache import also_keep_in
for folder in sys.argv[1:]:
    also_keep_in(Path(folder))
from node.ledger.compiled import cache
from node.ledger.kernel import takes
print(takes(15), takes.stats.cache_hits.total(), cache.folder)
"""


@pytest.fixture
def installation(tmp_path: Path) -> Iterator[Path]:
    """Sources with one rule in a file and the kernel that it is compiled into in another; nobody can write to them."""
    root = tmp_path / "installation"
    ledger = root / "node" / "ledger"
    ledger.mkdir(parents=True)
    for package in ("kibubu_client", "kibubu_shared"):
        shutil.copytree(ROOT / package, root / package, ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "node" / "ledger" / "compiled.py", ledger)
    for path, text in ((ledger / "kernel.py", KERNEL), (ledger / "rule.py", RULE.format(least=10))):
        path.write_text(text, encoding="utf-8")
    for folder in (ledger, ledger.parent):
        (folder / "__init__.py").touch()
    yield root
    permit(root, 0o700)


def permit(root: Path, mode: int) -> None:
    for folder in (root, *(path for path in root.rglob("*") if path.is_dir())):
        folder.chmod(mode)


def ask(installation: Path, home: Path, *last_resorts: Path, **environment: str) -> tuple[bool, int, Path]:
    """What the kernel says of 15, how often it was found compiled, and where it is kept. Without root's right to write
    to whatever it likes."""
    permit(installation, 0o555)
    command = [sys.executable, "-B", "-c", ASK, *map(str, last_resorts)]
    if os.geteuid() == 0:
        command = ["setpriv", "--bounding-set=-dac_override", "--inh-caps=-dac_override", *command]
    done = subprocess.run(
        command, capture_output=True, text=True, check=False, cwd=home,
        env={"PATH": os.environ["PATH"], "HOME": str(home), "PYTHONPATH": str(installation), **environment},
    )  # fmt: skip
    permit(installation, 0o700)
    assert done.returncode == 0, done.stderr
    says, hits, folder = done.stdout.split()
    return says == "True", int(hits), Path(folder)


@pytest.mark.long
def test_a_new_rule_holds_where_the_installation_cannot_be_written_to(installation: Path, tmp_path: Path) -> None:
    home = tmp_path / "home"
    home.mkdir()
    says, hits, folder = ask(installation, home)
    assert (says, hits, folder.parent) == (True, 0, home / ".cache" / "kibubu")
    assert ask(installation, home) == (True, 1, folder)
    (installation / "node" / "ledger" / "rule.py").write_text(RULE.format(least=20), encoding="utf-8")
    says, hits, newer = ask(installation, home)
    assert (says, hits) == (False, 0)
    assert newer != folder


@pytest.mark.long
def test_an_operator_chooses_the_folder_and_a_user_without_a_home_has_one(installation: Path, tmp_path: Path) -> None:
    homeless, chosen, temporary, data = (tmp_path / name for name in ("homeless", "chosen", "temporary", "data"))
    homeless.mkdir(mode=0o555)
    temporary.mkdir()
    assert ask(installation, homeless, data, KIBUBU_CACHE=str(chosen))[2].parent == chosen
    assert ask(installation, homeless, data)[2].parent == data
    assert ask(installation, homeless, TMPDIR=str(temporary))[2].parent == temporary / f"kibubu-{os.geteuid()}"


@pytest.fixture
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> KernelCache:
    monkeypatch.setenv(kernel_cache.VARIABLE, str(tmp_path / "cache"))
    source = tmp_path / "source" / "rule.py"
    source.parent.mkdir()
    source.write_text("LEAST = 10\n", encoding="utf-8")
    return KernelCache([source])


def kept(cache: KernelCache) -> Path:
    cache.write("kernel", b"key", b"machine code")
    assert cache.read("kernel", b"key") == b"machine code"
    assert cache.folder is not None
    return cache.folder / "kernel"


@pytest.mark.parametrize("size", [0, 1, 31, 32, 33, 43])
def test_a_file_that_a_power_cut_left_broken_is_compiled_anew(cache: KernelCache, size: int) -> None:
    path = kept(cache)
    whole = path.read_bytes()
    for broken in (whole[:size], whole[:size] + bytes(len(whole) - size)):
        path.write_bytes(broken)
        assert cache.read("kernel", b"key") == b""
    assert kept(cache).read_bytes() == whole


def test_another_kernels_code_under_this_name_is_not_run(cache: KernelCache) -> None:
    kept(cache)
    assert cache.read("kernel", b"another key") == b""


def test_code_that_others_could_write_is_not_run(cache: KernelCache, monkeypatch: pytest.MonkeyPatch) -> None:
    path = kept(cache)
    for mode in (0o664, 0o646):
        path.chmod(mode)
        assert cache.read("kernel", b"key") == b""
    path.chmod(0o644)
    assert cache.read("kernel", b"key") == b"machine code"
    link = path.with_name("link")
    link.symlink_to(path)
    assert cache.read("link", b"key") == b""
    stranger = os.geteuid() + 1
    path.parent.rename(path.parent.with_name(f"kernels-{cache.digest}-{stranger}"))
    of_stranger = KernelCache(cache._sources)
    monkeypatch.setattr(of_stranger, "_believed", [stranger])
    assert of_stranger.read("kernel", b"key") == b""
    monkeypatch.setattr(of_stranger, "_believed", [stranger, os.geteuid()])
    assert of_stranger.read("kernel", b"key") == b"machine code"


def test_a_folder_that_others_could_write_to_is_not_used(cache: KernelCache, tmp_path: Path) -> None:
    prepared = tmp_path / "cache" / f"kernels-{cache.digest}-{os.geteuid()}"
    prepared.mkdir(parents=True)
    prepared.chmod(0o777)
    assert kept(cache).parent.parent == tmp_path / "source" / "__pycache__"
    assert f"KIBUBU_CACHE={tmp_path / 'cache'} must be" in cache.place()


def test_who_may_change_the_sources_may_have_compiled_them(
    cache: KernelCache, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kept(cache)
    monkeypatch.setattr(os, "geteuid", lambda: 12_345)
    assert KernelCache([tmp_path / "source" / "rule.py"]).read("kernel", b"key") == b"machine code"


def test_nothing_is_kept_of_sources_that_changed_while_they_were_loaded(cache: KernelCache, tmp_path: Path) -> None:
    (tmp_path / "source" / "rule.py").write_text("LEAST = 20\n", encoding="utf-8")
    cache.write("kernel", b"key", b"machine code")
    assert cache.is_outdated()
    assert cache.read("kernel", b"key") == b""


def test_a_removed_source_makes_the_cache_outdated(cache: KernelCache, tmp_path: Path) -> None:
    (tmp_path / "source" / "rule.py").unlink()
    assert cache.is_outdated()


def test_kernels_work_where_nothing_can_be_kept(cache: KernelCache, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cache, "_bases", lambda: iter(()))
    results = []
    cache.share([lambda: results.append(cache.njit()(twice)(21))])
    assert results == [42]
    cache.remove_unused()
    assert "set KIBUBU_CACHE to a folder" in cache.place()


def test_a_part_that_another_process_compiles_comes_last(cache: KernelCache) -> None:
    order = []
    with (cache.folder / "lock-0").open("w") as other:
        fcntl.flock(other, fcntl.LOCK_EX)
        cache.share([lambda: order.append("first"), lambda: (order.append("second"), other.close())])
    assert order == ["second", "first"]


def test_supplied_kernels_serve_another_user_and_a_damaged_one_is_replaced(
    cache: KernelCache, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kept(cache)
    cache.supply(cache.beside_sources)
    [supplied] = cache.beside_sources.glob("kernels-*/*")
    supplied.write_bytes(b"damaged")
    cache.supply(cache.beside_sources)
    assert [path.stat().st_mode & 0o777 for path in (supplied, supplied.parent)] == [0o644, 0o755]
    shutil.rmtree(tmp_path / "cache")
    monkeypatch.setattr(os, "geteuid", lambda: 12_345)
    assert KernelCache([tmp_path / "source" / "rule.py"]).read("kernel", b"key") == b"machine code"


def test_only_a_processor_with_every_feature_gets_the_common_kernels() -> None:
    features = dict.fromkeys(kernel_cache._X86_FEATURES, True)
    assert kernel_cache.common_target("x86_64", features | {"avx512f": True}) == "x86-64-v3"
    assert kernel_cache.common_target("x86_64", features | {"avx2": False}) is None
    assert kernel_cache.common_target("riscv64", {}) is None


def twice(number: int) -> int:
    return 2 * number


def test_only_folders_that_no_version_uses_any_more_are_removed(cache: KernelCache) -> None:
    base = kept(cache).parent.parent
    others = [base / name for name in ("kernels-00112233445566aa", "kernels-00112233445566bb-0", "kernels-of-corn")]
    recent = base / "kernels-00112233445566cc-0"
    for folder in (*others, recent):
        folder.mkdir()
    assert cache.folder is not None
    for folder in (*others, cache.folder):
        os.utime(folder, (0, folder.stat().st_mtime - UNUSED_S_MAX - 60))
    cache.remove_unused()
    assert {path.name for path in base.iterdir()} == {cache.folder.name, recent.name, "kernels-of-corn"}


def test_all_that_kernels_use_is_in_their_digest() -> None:
    """Numba is asked to compile in one place only; every file with a kernel is among the sources, and so is whatever a
    kernel takes from another file."""
    ledger, fraud = set(ledger_compiled.SOURCES), set(fraud_compiled.SOURCES)
    for sources, folder in ((ledger, ROOT / "node"), (fraud, ROOT / "fraud")):
        for path in folder.rglob("*.py"):
            source = path.read_text(encoding="utf-8")
            assert "numba.njit" not in source
            assert "numba import" not in source
            if "compiled import" in source:
                assert {path, *used_in_kernels(ast.parse(source))} <= sources


def used_in_kernels(module: ast.Module) -> set[Path]:
    """The project's files that decorated functions use names from."""
    origins = {}
    for line in module.body:
        if isinstance(line, ast.ImportFrom) and line.module and line.module.startswith(("node.", "fraud.")):
            for one in line.names:
                named = ROOT / line.module.replace(".", "/")
                inside = named / f"{one.name}.py"
                origins[one.asname or one.name] = inside if inside.exists() else named.with_suffix(".py")
    kernels = [line for line in module.body if isinstance(line, ast.FunctionDef) and line.decorator_list]
    names = {node.id for kernel in kernels for node in ast.walk(kernel) if isinstance(node, ast.Name)}
    return {origins[name] for name in names & origins.keys()}


def test_a_constant_of_another_file_is_found() -> None:
    kernel = "from node.storage.disk.files import LIMIT\n@njit\ndef least():\n    return LIMIT\n"
    assert used_in_kernels(ast.parse(kernel)) == {ROOT / "node" / "storage" / "disk" / "files.py"}


def test_an_installation_is_read_and_never_written(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    source = tmp_path / "site-packages" / "rule.py"
    source.parent.mkdir()
    source.touch()
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "user"))
    monkeypatch.setenv("KIBUBU_CACHE", str(source.parent / "__pycache__"))
    kept(KernelCache([source]))
    monkeypatch.delenv("KIBUBU_CACHE")
    assert KernelCache([source]).read("kernel", b"key") == b"machine code"
    assert kept(KernelCache([source])).is_relative_to(tmp_path / "user")
