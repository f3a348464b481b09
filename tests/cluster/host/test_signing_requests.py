"""An operator's own authority, played by openssl: a root, and an intermediate that signs."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from cluster.host.checking import certificate
from cluster.host.services import NODE
from tests.cluster.host.plans import PLAN, install, made, run, state_of

EXTERNAL = 'authority = "external"\n' + PLAN.replace(
    '"fraud", "edge", "sms", "api", "review", "smpp", "connectors"', ""
)
NAMES = "subjectAltName=URI:spiffe://kibubu/node/b,DNS:kibubu,DNS:node.kibubu"


def openssl(folder: Path, line: str, given: str = "") -> str:
    return subprocess.check_output(["openssl", *line.split()], cwd=folder, input=given, text=True)


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("authority")
    for name, signer in {"root": "", "stranger": "", "middle": "-CA root.crt -CAkey root.key"}.items():
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
        openssl(folder, f"req -x509 {key} -subj /CN={name} -days 900 -out {name}.crt {signer}")
    return folder


def signed(authority: Path, request: Path, *, by: str = "middle", days: int = 90, extension: str = "") -> Path:
    (authority / "extension").write_text(extension)
    line = f"x509 -req -CA {by}.crt -CAkey {by}.key -days {days} -copy_extensions copy -extfile extension"
    answer = request.with_suffix(".crt")
    answer.write_text(openssl(authority, line, request.read_text()) + (authority / f"{by}.crt").read_text())
    return answer


def test_bundles_come_with_the_last_answer_and_a_renewal_leaves_them_working(tmp_path: Path, authority: Path) -> None:
    plan, last = made(tmp_path, EXTERNAL), tmp_path / "requests/node-b.csr"
    before = state_of(tmp_path)
    assert "sign the 6 requests in" in run("host", "make", plan)
    assert state_of(tmp_path) == before
    answers = [signed(authority, one) for one in last.parent.glob("*.csr") if one != last]
    run("host", "accept", plan, *answers, "--authority", authority / "root.crt")
    assert not (tmp_path / "bundles").exists()
    for days, levels in ((29, ["warning"]), (31, [])):
        assert ("sign the 1 requests in" in run("host", "accept", plan, signed(authority, last, days=days))) == bool(
            levels
        )
        install(plan, "b", tmp_path / "b")
        assert [finding.level for finding in certificate(NODE, "b", tmp_path / "b")] == levels
    assert not list(tmp_path.rglob("ca.key"))


def test_one_wrong_answer_and_none_is_taken(tmp_path: Path, authority: Path) -> None:
    plan, request = made(tmp_path, EXTERNAL), tmp_path / "requests/node-b.csr"
    good, before = signed(authority, request.with_stem("node-a")), state_of(tmp_path / "certificates")

    def refusal(answer: Path) -> str:
        return run("host", "accept", plan, good, answer, "--authority", authority / "root.crt", fails=True)

    assert "leads to a root" in refusal(signed(authority, request, by="stranger"))
    assert "is valid only" in refusal(signed(authority, request, days=0))
    assert "serverAuth" in refusal(signed(authority, request, extension="extendedKeyUsage=clientAuth"))
    assert "is a CA certificate" in refusal(signed(authority, request, extension="basicConstraints=CA:TRUE"))
    for names in (NAMES.replace("node/b", "node/c"), f"{NAMES},DNS:fraud.kibubu"):
        assert "alternative names" in refusal(signed(authority, request, extension=names))
    assert "matches no signing request" in refusal(authority / "middle.crt")
    assert "must be a certificate" in refusal(request)
    assert state_of(tmp_path / "certificates") == before
