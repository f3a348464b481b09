"""This module defines the SMPP bridge's configuration file, and loads and validates it."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from msgspec import Meta
from smpplib import consts

from kibubu_shared.process import settings
from kibubu_shared.process.config import Table, reading
from kibubu_shared.process.settings import Address, Listen, Log, OperatorTable, OptionalPath, Text, Traces, between
from ussd_edge.smpp.link import SEPARATE, LinkTable, tls_context
from ussd_edge.smpp.ussd import IN_FLIGHT_MAX, PSSR_RESPONSE, SESSION_TAGS, LinkSettings

SESSION_FIELDS = (*SESSION_TAGS, "none")
_ServiceType = Annotated[Annotated[str, Meta(pattern=r"\A[ -~]{0,5}\Z")] | None, Meta(title="up to 5 ASCII characters")]


class Edge(Table, frozen=True):
    url: Annotated[
        str,
        Meta(pattern="^https?://", title="a URL that begins with http:// or https://", extra={"secret": True}),
        "The URL of the USSD edge's `[gateways.smpp]`.",
    ]
    secret_file: Annotated[OptionalPath, "The file with that gateway's secret."] = None


class Centre(LinkTable, frozen=True):
    address: Annotated[Address, "The address of the mobile operator's USSD centre."]
    system_id: Annotated[Text, "The name with which the bridge binds."]
    password_file: Annotated[OptionalPath, "The file with the SMPP password."] = None
    system_type: Annotated[Text, "The system type, such as USSD, if the centre requires one."] = ""
    session_field: Annotated[
        str, settings.one_of(SESSION_FIELDS), "The SMPP field in which the centre identifies a session."
    ] = SESSION_FIELDS[0]
    end_op: Annotated[
        int, between(1, 255), "The USSD operation code that ends a session. Use 23 for centres that write 17 in hex."
    ] = PSSR_RESPONSE
    window: Annotated[int, between(1, IN_FLIGHT_MAX), "The maximum number of unacknowledged screens."] = IN_FLIGHT_MAX
    service_type: Annotated[
        _ServiceType, "The service type of responses. By default, each response repeats its request's."
    ] = None


class BridgeFile(Table, frozen=True):
    listen: Listen
    edge: Edge
    centre: Centre
    log: Log = Log()
    traces: Traces = Traces()
    operator: OperatorTable = OperatorTable()


@dataclass(frozen=True, slots=True)
class BridgeConfig:
    metrics_address: tuple[str, int]
    edge_url: str
    secret: str  # the secret of the edge's [gateways.smpp], or ""
    link: LinkSettings


def load_config(path: Path) -> BridgeConfig:
    """Return the validated configuration. Raises ConfigError."""
    with reading(path, BridgeFile) as file:
        file.operator.apply()
        return BridgeConfig(
            metrics_address=settings.host_and_port(file.listen.metrics),
            edge_url=file.edge.url,
            secret=settings.secret_in(file.edge.secret_file, "edge.secret_file").decode(),
            link=_link(file.centre),
        )


def _link(centre: Centre) -> LinkSettings:
    host, port = settings.host_and_port(centre.address)
    return LinkSettings(
        host=host,
        port=port,
        system_id=centre.system_id,
        password=settings.secret_in(centre.password_file, "centre.password_file").decode(),
        system_type=centre.system_type,
        session_field="" if centre.session_field == "none" else centre.session_field,
        end_op=centre.end_op,
        window=centre.window,
        alphabet=centre.alphabet,
        service_type=centre.service_type,
        source_ton=consts.SMPP_TON_NWSPEC if centre.source_ton is None else centre.source_ton,
        source_npi=centre.source_npi,
        binds_separately=centre.bind == SEPARATE,
        tls=tls_context(centre, "centre"),
    )
