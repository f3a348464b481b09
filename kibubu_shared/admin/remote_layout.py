"""Reads the file of `kibubu --cluster FILE`, which describes a cluster on other machines.

The file's folder has the same layout as a local cluster's home, but holds only certificates and keys.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from msgspec import Meta

from kibubu_shared.admin.layout import PORT_BASE_DEFAULT, Layout, LayoutError, needs_local_processes
from kibubu_shared.process.config import ConfigError, Table, reading
from kibubu_shared.process.settings import IS_CURRENCY, Address, FilePath, OperatorTable, OptionalPath

Name = Annotated[str, Meta(pattern=r"\A[a-z0-9][a-z0-9-]{0,19}\Z", title="1 to 20 lowercase letters, digits and -")]
_RoleAndName = Annotated[str, Meta(pattern=r"\A[a-z]+/[a-z0-9-]+\Z", title="ROLE/NAME")]


class ClusterFile(Table, frozen=True, forbid_unknown_fields=True):
    currency: Annotated[str, IS_CURRENCY, "The default currency for amounts and phone numbers."]
    person: Annotated[Name, "The person who calls, unless `--as` names another."]
    certificates: Annotated[FilePath, "The folder of ca.crt, operator-PERSON.crt and operator-PERSON.key."]
    nodes: Annotated[
        dict[str, Address], Meta(min_length=1, title="a table of host:port"), "Each node's `listen.api`, by node ID."
    ]
    sidecars: Annotated[tuple[Address, ...], Meta(title="a list of host:port"), "Each sidecar's `listen.grpc`."] = ()
    certified: Annotated[
        tuple[_RoleAndName, ...],
        Meta(title="a list of ROLE/NAME"),
        "The certificates that are renewed from this folder.",
    ] = ()
    profile: Annotated[OptionalPath, "The operator profile, for `kibubu host begin` and `kibubu doctor`."] = None
    operator: OperatorTable = OperatorTable()


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoteLayout(Layout):
    nodes: Mapping[str, str]
    sidecars: tuple[str, ...]
    certificate_folder: Path
    profile: Path | None = None

    @property
    def is_local(self) -> bool:
        return False

    @property
    def node_ids(self) -> tuple[str, ...]:
        return tuple(self.nodes)

    @property
    def services(self) -> tuple[str, ...]:
        return ()

    def api_address(self, node_id: str) -> str:
        if node_id not in self.nodes:
            raise LayoutError(f"there is no node {node_id!r}; the nodes are {', '.join(self.nodes)}")
        return self.nodes[node_id]

    @property
    def fraud_addresses(self) -> tuple[str, ...]:
        if not self.sidecars:
            raise LayoutError("sidecars: the cluster's file names none")
        return self.sidecars

    @property
    def fraud_address(self) -> str:
        return self.fraud_addresses[0]

    @property
    def certificates(self) -> Path:
        return self.certificate_folder

    def config_file(self, name: str) -> Path:
        raise needs_local_processes()

    data_dir = log_file = pid_file = config_file


def read_cluster_file(path: Path) -> RemoteLayout:
    """Return the layout that a cluster file describes. Raises LayoutError if the file is invalid."""
    path = path.expanduser().absolute()
    try:
        with reading(path, ClusterFile) as file:
            file.operator.apply()
            if not (file.certificates / "ca.crt").exists():
                raise ConfigError(f"certificates: there is no ca.crt in {file.certificates}")
    except ConfigError as error:
        raise LayoutError(str(error)) from error
    return RemoteLayout(
        home=path.parent,
        port_base=PORT_BASE_DEFAULT,
        currency=file.currency,
        person=file.person,
        certified=tuple(one.partition("/")[::2] for one in file.certified),
        nodes=file.nodes,
        sidecars=file.sidecars,
        certificate_folder=file.certificates,
        profile=file.profile,
    )
