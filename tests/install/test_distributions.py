"""What is in the three distributions, and what they say of themselves."""

import email
import os
import re
import runpy
import sys
import zipfile

import pytest

from tests.install.environments import ROOT, build_wheel, run, sdist, uv_variables, wheel
from tests.install.person import PROJECT, VERSIONS

pytestmark = [pytest.mark.long, pytest.mark.unhurried]


def files_of(path):
    with zipfile.ZipFile(path) as archive:
        return {file.filename: file.CRC for file in archive.infolist() if ".dist-info/" not in file.filename}


def licence_in(path):
    with zipfile.ZipFile(path) as archive:
        [name] = [name for name in archive.namelist() if name.endswith(".dist-info/licenses/LICENSE")]
        return archive.read(name)


def requirements_of(path):
    with zipfile.ZipFile(path) as archive:
        [name] = [name for name in archive.namelist() if name.endswith(".dist-info/METADATA")]
        return set(email.message_from_bytes(archive.read(name)).get_all("Requires-Dist"))


def test_the_wheel_has_every_file_of_every_package():
    packages = [path.parent.name for path in ROOT.glob("*/__init__.py") if path.parent.name != "tests"]
    wanted = {*run("git", "ls-files", *packages, cwd=ROOT).splitlines(), "kibubu/ledger/v1/ledger.proto"}
    assert {"fraud/model/model.cbm", "cluster/prometheus/kibubu.rules.yml"} < wanted
    assert wanted - set(files_of(wheel("kibubu"))) == set()


def test_a_host_with_all_extras_has_everything_but_benchmarks_and_chaos_runs():
    tools = ("cluster/bench/", "cluster/chaos/", "cluster/harness/")
    wanted = {name: crc for name, crc in files_of(wheel("kibubu")).items() if not name.startswith(tools)}
    assert files_of(wheel("kibubu-host")) == wanted
    extras = PROJECT["optional-dependencies"]
    of_extras = [pin for extra in extras.keys() - {"dev", "bench"} for pin in extras[extra]]
    of_host = {line.partition(";")[0] for line in requirements_of(wheel("kibubu-host"))}
    assert of_host == {*PROJECT["dependencies"], *of_extras}


def test_the_hosts_wheel_has_the_kernels_that_were_compiled_for_it(tmp_path, monkeypatch):
    run(sys.executable, "-m", "cluster.kernels", tmp_path / "kernels", env=os.environ, cwd=ROOT)
    source = sdist("kibubu-host")
    monkeypatch.setitem(uv_variables(), "KIBUBU_WHEEL_KERNELS", str(tmp_path / "kernels"))
    names = "\n".join(files_of(build_wheel(source, tmp_path)))
    for folder, kernel in {"node/ledger": "node.ledger.kernel.apply_batch", "fraud": "fraud.trees._evaluate"}.items():
        assert re.search(rf"^{folder}/__pycache__/kernels-\w+-0/{kernel}-", names, re.MULTILINE)


def test_the_client_takes_no_common_name_and_pins_nothing():
    assert {name.partition("/")[0] for name in files_of(wheel("kibubu-client"))} == {"kibubu", "kibubu_client"}
    assert all(">=" in line for line in requirements_of(wheel("kibubu-client")))


@pytest.mark.parametrize("name", ["kibubu-host", "kibubu-client"])
def test_an_sdist_gives_the_same_wheel(tmp_path, name):
    built = build_wheel(sdist(name), tmp_path)
    assert (files_of(built), requirements_of(built)) == (files_of(wheel(name)), requirements_of(wheel(name)))
    assert licence_in(built) == licence_in(wheel(name))


@pytest.mark.parametrize("name", ["kibubu", "kibubu-host", "kibubu-client"])
def test_each_wheel_has_the_licence(name):
    assert licence_in(wheel(name)) == (ROOT / "LICENSE").read_bytes()


def test_all_places_name_the_same_pythons():
    oldest, newest = (int(version.removeprefix("3.")) for version in (VERSIONS[0], VERSIONS[-1]))
    assert PROJECT["requires-python"] == f">=3.{oldest},<3.{newest + 1}"
    assert f"(3, {oldest}) <= sys.version_info < (3, {newest + 1})" in (ROOT / "Makefile").read_text(encoding="utf-8")
    assert (ROOT / ".python-version").read_text(encoding="utf-8").strip() in VERSIONS
    assert f"Python {' or '.join(VERSIONS)}" in (ROOT / "docs" / "operate" / "install.md").read_text(encoding="utf-8")


def test_uv_gets_the_settings_of_pip(tmp_path, monkeypatch):
    (tmp_path / "pip.conf").write_text(
        "[global]\nindex-url = https://a.example.org\ncert = /a.pem\n[install]\nindex-url = https://b.example.org\n"
    )
    monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "pip.conf"))
    monkeypatch.delenv("PIP_INDEX_URL", raising=False)
    monkeypatch.setenv("PIP_CERT", "/b.pem")
    monkeypatch.setenv("PIP_FIND_LINKS", f"{tmp_path} {tmp_path}/gone https://c.example.org")
    found = runpy.run_path(str(ROOT / "deploy" / "packaging" / "uv_as_pip.py"))["variables"]()
    assert (found["UV_INDEX_URL"], found["SSL_CERT_FILE"]) == ("https://b.example.org", "/b.pem")
    assert found["UV_FIND_LINKS"] == f"{tmp_path},https://c.example.org"
