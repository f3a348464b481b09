"""What a plan's folder remembers of its cluster, so that keys are made once and the cluster begins once."""

from __future__ import annotations

from pathlib import Path
from typing import Literal

import msgspec

from cluster.host.services import HostError
from kibubu_admin.access.certificate_authority import write_whole
from kibubu_admin.layout import Layout

RECORD = "record.json"
CARRY = "run `kibubu host make`, and install the bundles"


class PlanState(msgspec.Struct):
    version: Literal[1] = 1
    origin: str = ""  # random; every bundle carries it
    cluster_id: str = ""
    nodes: list[str] = msgspec.field(default_factory=list)
    tickets: dict[str, bytes] = msgspec.field(default_factory=dict)  # of a beginning that is under way, by node
    has_begun: bool = False
    has_safe_defaults: bool = False  # made after release 0.2.0, so no program relies on that release's defaults


def read_record(folder: Path) -> PlanState:
    """Raises HostError."""
    try:
        return msgspec.json.decode((folder / RECORD).read_bytes(), type=PlanState)
    except FileNotFoundError:
        return PlanState()
    except msgspec.DecodeError as error:
        raise HostError(f"{folder / RECORD}: {error}; bring it back from your copy of this folder") from error


def require_plan_folder(layout: Layout) -> None:
    """For what reaches other machines in the bundles. Raises HostError."""
    if not layout.is_local and not read_record(layout.home).origin:
        raise HostError("--cluster: must be the cluster.toml beside the plan, since this changes the hosts' bundles")


def write_record(folder: Path, record: PlanState) -> None:
    put(folder / RECORD, msgspec.json.format(msgspec.json.encode(record)))


def put(path: Path, content: bytes, mode: int = 0o600) -> bool:
    """Writes the file unless it has this content; True if it did."""
    if path.exists() and path.read_bytes() == content:
        return False
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_whole(path, content, mode)
    return True
