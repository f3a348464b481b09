"""Defines the fraud sidecar's configuration file and turns it into the settings of the process."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from kibubu_shared.process.config import Table, reading
from kibubu_shared.process.settings import Address, FilePath, Listen, Log, OperatorTable, TlsPaths, Traces


class FraudListen(Listen, frozen=True):
    grpc: Annotated[Address, "The gRPC address for the nodes, and for commands that change the model."]


class FraudFile(Table, frozen=True):
    model_dir: Annotated[FilePath, "The folder with the model and its model card."]
    listen: FraudListen
    tls: TlsPaths
    log: Log = Log()
    traces: Traces = Traces()
    operator: OperatorTable = OperatorTable()


@dataclass(frozen=True, slots=True)
class FraudConfig:
    grpc_address: str
    metrics_address: str
    ca: Path
    cert: Path
    key: Path
    model_dir: Path


def load_config(path: Path) -> FraudConfig:
    """Read and validate the configuration file. Raises ConfigError if it is invalid."""
    with reading(path, FraudFile) as file:
        file.operator.apply()
        return FraudConfig(
            grpc_address=file.listen.grpc,
            metrics_address=file.listen.metrics,
            ca=file.tls.ca,
            cert=file.tls.cert,
            key=file.tls.key,
            model_dir=file.model_dir,
        )
