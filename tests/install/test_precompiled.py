"""The two shortcuts of a new clone's `make up`: the committed kernels, and the quickly made environment."""

import os
import shutil
import subprocess
import sys

import numba
import pytest

from deploy.packaging import precompiled, quick_venv
from fraud import compiled as of_fraud
from kibubu_shared.process import kernel_cache
from node.ledger import compiled as of_ledger
from tests.install.environments import kept

KERNEL = f"fraud/__pycache__/kernels-{'0' * 16}-0/fraud.trees.score-{'1' * 16}"


@pytest.fixture
def committed():
    if numba.config.CPU_NAME != "x86-64-v3":
        pytest.skip("kernels are committed only for x86-64-v3")
    files = precompiled.read()
    digests = {name.split("-")[1] for name in files}
    is_current = digests == {of_ledger.cache.digest, of_fraud.cache.digest}
    assert is_current, "the kernels' sources have changed: run `make precompiled`"
    return files


def test_a_new_clone_compiles_nothing(committed, tmp_path):
    for name in ("node", "fraud"):
        shutil.copytree(precompiled.ROOT / name, tmp_path / name, ignore=shutil.ignore_patterns("kernels-*"))
    precompiled.unpack(root=tmp_path)
    load = "from cluster.kernels import load_all; print(*(one.folder for one in load_all()))"
    environment = {"HOME": str(tmp_path), "TMPDIR": str(tmp_path)}
    folders = subprocess.check_output([sys.executable, "-c", load], cwd=tmp_path, env=environment, text=True)
    assert folders.count(str(tmp_path)) == 2
    cached = {str(path.relative_to(tmp_path)): path.read_bytes() for path in tmp_path.rglob("kernels-*/*.*")}
    unpacked = {precompiled.of_this_user(name): content for name, content in committed.items()}
    assert [name for name in cached if cached[name] != unpacked.get(name)] == []


@pytest.mark.long
@pytest.mark.timeout(1_800)
def test_the_committed_kernels_equal_those_compiled_from_the_sources(committed):
    """Compiling takes minutes, so a success holds until the archive, the kernels' sources or the tools change."""

    def compare(_folder):
        compiled = precompiled.compile_kernels()
        differing = [name for name in committed | compiled if committed.get(name) != compiled.get(name)]
        assert not differing, "run `make precompiled`"

    tools = ("requirements.lock", "node/warm_up.py", "cluster/kernels.py", kernel_cache.__file__, precompiled.__file__)
    files = (precompiled.ARCHIVE, *of_fraud.SOURCES, *(precompiled.ROOT / name for name in tools))
    kept("reproduced-kernels", (sys.version, *(path.read_bytes() for path in files)), compare)


@pytest.mark.parametrize("name", ["node/wiring.py", f"../{KERNEL}", f"/{KERNEL}", "fraud/__pycache__/serve.pyc"])
def test_an_archive_with_any_other_file_unpacks_nothing(name, tmp_path):
    precompiled.pack({KERNEL: b"code", name: b"other"}, archive := tmp_path / "kernels.tar.xz")
    with pytest.raises(ValueError, match="is not a kernel"):
        precompiled.unpack(archive, tmp_path / "clone")
    assert list(tmp_path.iterdir()) == [archive]


def test_unpacking_keeps_existing_kernels_and_lets_no_other_user_write(tmp_path):
    umask = os.umask(0)
    try:
        for content in (b"first", b"second"):
            precompiled.pack({KERNEL: content}, archive := tmp_path / "kernels.tar.xz")
            precompiled.unpack(archive, tmp_path)
    finally:
        os.umask(umask)
    path = tmp_path / precompiled.of_this_user(KERNEL)
    assert path.read_bytes() == b"first"
    assert [one.stat().st_mode & 0o777 for one in (path, path.parent)] == [0o644, 0o755]


def test_the_quick_environment_has_its_own_pip(tmp_path):
    quick_venv.create(folder := tmp_path / "with space")
    assert str(folder) in subprocess.check_output([folder / "bin" / "pip", "--version"], text=True)
