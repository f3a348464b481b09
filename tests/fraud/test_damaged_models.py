"""Models that are damaged, foreign or cut short come to a sidecar that runs, in a process of its own: each is refused
with its reason, the model before goes on scoring all the while, and the metrics say both."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import grpc
import httpx
import numpy as np
import pytest
from catboost import CatBoostClassifier
from kibubu.fraud.v1 import fraud_pb2, fraud_pb2_grpc

from fraud.model import SHIPPED, ModelError, load_model, sha256_of
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from kibubu_shared.admin.layout import free_port_base
from node.ledger import features

pytestmark = [pytest.mark.long, pytest.mark.timeout(180)]
ROWS = np.array(load_model(SHIPPED).card["golden"]["rows"], dtype="<f4")
QUESTION = fraud_pb2.ScoreRequest(
    feature_schema=features.schema_of(ROWS.shape[1]), rows=len(ROWS), features=ROWS.tobytes()
)  # fmt: skip
DAMAGES = ("noise", "empty", "half", "end", "foreign", "other card")


class Sidecar:
    def __init__(self, folder: Path) -> None:
        ensure_certificates(folder, [("fraud", "fraud"), ("operator", "operator")])
        port = free_port_base()
        self.models, self.metrics_port = folder / "model", port + 1
        shutil.copytree(SHIPPED, self.models)
        own = tls_paths(folder, "fraud", "fraud")
        config = folder / "fraud.toml"
        config.write_text(
            f'model_dir = "{self.models}"\n[listen]\ngrpc = "127.0.0.1:{port}"\n'
            f'metrics = "127.0.0.1:{self.metrics_port}"\n'
            f'[tls]\nca = "{own.ca}"\ncert = "{own.cert}"\nkey = "{own.key}"\n',
            encoding="utf-8",
        )
        self.process = subprocess.Popen([sys.executable, "-m", "fraud.serve", "--config", str(config)])
        mine = tls_paths(folder, "operator", "operator")
        credentials = grpc.ssl_channel_credentials(mine.ca.read_bytes(), mine.key.read_bytes(), mine.cert.read_bytes())
        options = (("grpc.ssl_target_name_override", "kibubu"),)
        self.channel = grpc.secure_channel(f"127.0.0.1:{port}", credentials, options=options)
        self.stub = fraud_pb2_grpc.FraudServiceStub(self.channel)

    def score(self) -> tuple[int, bytes, bytes]:
        answer = self.stub.Score(QUESTION, timeout=30)
        return answer.model_version, answer.probabilities, answer.decisions

    def load(self, folder: Path) -> grpc.Future:
        return self.stub.LoadModel.future(fraud_pb2.LoadModelRequest(model_dir=str(folder)), timeout=100)

    def metric(self, name: str) -> float:
        lines = httpx.get(f"http://127.0.0.1:{self.metrics_port}/metrics", timeout=30).text.splitlines()
        return float(next((line.rpartition(" ")[2] for line in lines if line.startswith(name + " ")), "0"))


@pytest.fixture(scope="module")
def sidecar(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sidecar]:
    running = Sidecar(tmp_path_factory.mktemp("sidecar"))
    try:
        grpc.channel_ready_future(running.channel).result(timeout=120)
        yield running
    finally:
        running.channel.close()
        running.process.terminate()
        running.process.wait(30)


def damaged(folder: Path, how: str) -> Path:
    """A copy of the shipped model with a model file that is none, and a card that vouches for it."""
    shutil.copytree(SHIPPED, folder, dirs_exist_ok=True)
    path = folder / "model.cbm"
    good = path.read_bytes()
    if how == "foreign":
        rows = np.arange(200, dtype=np.float32).reshape(40, 5)
        other = CatBoostClassifier(iterations=3, verbose=False, allow_writing_files=False)
        other.fit(rows, np.arange(40) % 2).save_model(str(path))
    elif how != "other card":
        noise = np.random.default_rng(5).bytes(60_000)
        changed = {"noise": noise, "empty": b"", "half": good[: len(good) // 2], "end": good[: -len(noise)] + noise}
        path.write_bytes(changed[how])
    card = json.loads((folder / "card.json").read_text(encoding="utf-8"))
    card["model_sha256"] = "0" * 64 if how == "other card" else sha256_of(path)
    (folder / "card.json").write_text(json.dumps(card), encoding="utf-8")
    return folder


@pytest.mark.parametrize("how", DAMAGES)
def test_what_is_no_model_is_refused_and_the_old_one_goes_on(sidecar: Sidecar, tmp_path: Path, how: str) -> None:
    before, refused = sidecar.score(), sidecar.metric('kibubu_fraud_refused_calls_total{reason="model"}')
    loading = sidecar.load(damaged(tmp_path, how))
    while not loading.done():
        assert sidecar.score() == before
    error = loading.exception()
    assert isinstance(error, grpc.RpcError)
    assert error.code() is grpc.StatusCode.FAILED_PRECONDITION  # type: ignore[attr-defined]
    assert "model_dir: " in error.details()  # type: ignore[attr-defined]
    assert {"foreign": "has 5 features, must have", "other card": "the card belongs to another model"}.get(
        how, "model.cbm: "
    ) in error.details()  # type: ignore[attr-defined]
    assert sidecar.score() == before
    assert sidecar.metric('kibubu_fraud_refused_calls_total{reason="model"}') == refused + 1
    shown = f'kibubu_fraud_model_info{{slot="champion",version="{sha256_of(SHIPPED / "model.cbm")[:8]}"}}'
    assert sidecar.metric(shown) == 1
    assert sidecar.process.poll() is None


def test_the_file_under_a_running_sidecar_is_overwritten(sidecar: Sidecar) -> None:
    before = sidecar.score()
    (sidecar.models / "model.cbm").write_bytes(b"CBM1" + bytes(1_000))
    assert sidecar.score() == before
    error = sidecar.load(sidecar.models).exception()
    assert "the card belongs to another model than model.cbm" in error.details()  # type: ignore[union-attr]
    shutil.copyfile(SHIPPED / "model.cbm", sidecar.models / "model.cbm")
    assert sidecar.load(sidecar.models).result().model_sha256 == sha256_of(SHIPPED / "model.cbm")
    assert sidecar.score() == before


def test_a_file_above_the_size_limit_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fraud.model.FILE_BYTES_MAX", (SHIPPED / "card.json").stat().st_size - 1)
    with pytest.raises(ModelError, match=r"card\.json: must be at most"):
        load_model(SHIPPED)
