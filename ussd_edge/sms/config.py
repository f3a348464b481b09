"""This module defines the SMS outbox's configuration file, and loads and validates it."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Annotated, Any

from msgspec import Meta

from kibubu_client import TlsFiles
from kibubu_client.country_clock import OFFSET_MINUTES_MAX, OFFSET_MINUTES_MIN, Clock, home_clock
from kibubu_client.operator import current_operator
from kibubu_shared.process.config import ConfigError, Table, reading
from kibubu_shared.process.settings import (
    Address,
    CustomerCare,
    FilePath,
    Listen,
    Log,
    Nodes,
    OperatorTable,
    Text,
    TlsPaths,
    Traces,
    Url,
    between,
    host_and_port,
    one_of,
    secret_in,
)
from ussd_edge.menu_config import MenuSettings
from ussd_edge.smpp.link import SEPARATE, LinkTable, Login, tls_context
from ussd_edge.sms import limits
from ussd_edge.sms.formatting import GRAMMARS, SHORT, Style
from ussd_edge.sms.gateways.africastalking import AfricasTalkingSms
from ussd_edge.sms.gateways.file_sink import FileSink
from ussd_edge.sms.gateways.smpp import SmppPool, SmppSettings
from ussd_edge.sms.interface import SmsGateway
from ussd_edge.sms.outbox import OutboxSettings

_MakeGateway = Callable[[Callable[[str], None]], SmsGateway]  # its argument counts delivery reports
_START_RULE = "now, beginning or a time such as 2026-12-19T14:05"
_OFFSET = between(OFFSET_MINUTES_MIN, OFFSET_MINUTES_MAX)
_log = logging.getLogger("kibubu.sms")


class FileGateway(Table, frozen=True, tag="file"):
    file: Annotated[FilePath, "The file to which messages are written instead of being sent."]


class AfricasTalkingGateway(Table, frozen=True, tag="africastalking"):
    username: Annotated[Text, "The user name of your Africa's Talking account."]
    api_key_file: Annotated[FilePath, "The file with that account's API key."]
    sender: Annotated[Text, "The sender name that phones show."] = ""
    url: Annotated[Url, "The URL of the messaging API."] = "https://api.africastalking.com/version1/messaging"
    log_message_ids: Annotated[bool, "Log the provider's ID of each SMS, to find it in the provider's reports."] = False


class SmppGateway(LinkTable, frozen=True, tag="smpp"):
    address: Annotated[Address, "The address of the mobile operator's SMS centre."]
    system_id: Annotated[Text, "The name with which the outbox binds."]
    password_file: Annotated[FilePath, "The file with the SMPP password."]
    sender: Annotated[Text, "The sender name that phones show."]
    system_type: Annotated[Text, "The system type, such as SMS, if the centre requires one."] = ""
    binds: Annotated[int, between(1, limits.BINDS_MAX), "The number of connections for each shard."] = 1
    window: Annotated[int, between(1, limits.WINDOW_MAX), "The maximum unacknowledged messages on each connection."] = (
        limits.WINDOW_DEFAULT
    )
    delivery_reports: Annotated[bool, "Request a delivery report for each message."] = False


class SmsFile(MenuSettings, frozen=True):
    nodes: Nodes
    book_file: Annotated[FilePath, "The SQLite file with the outbox's feed position and queue. Do not delete it."]
    listen: Listen
    tls: TlsPaths
    gateway: Annotated[FileGateway | AfricasTalkingGateway | SmppGateway, "How messages are sent."]
    start: Annotated[
        Any,
        Meta(title=_START_RULE),
        "Where in the change feed a new `book_file` starts. If it uses leases, progress in the log takes precedence.",
    ] = "now"
    standby: Annotated[bool, "Set this on every outbox if you run several, for failover or for sharding."] = False
    shards: Annotated[
        int,
        between(1, limits.SHARDS_MAX),
        "The number of shards that the outboxes share. Use the same value on all of them.",
    ] = 1
    senders: Annotated[
        int, between(1, limits.SENDERS_MAX), "The maximum number of messages in flight for each shard."
    ] = limits.SENDERS_DEFAULT
    texts_per_second_max: Annotated[
        int,
        between(0, limits.TEXTS_PER_SECOND_MAX),
        "The gateway's rate limit for all outboxes together. With 0, they slow down only when throttled.",
    ] = 0
    age_s_max: Annotated[
        int,
        between(60, 30 * 86_400),
        "Older messages are not sent, but are kept for a week. To send them, raise this value and restart.",
    ] = limits.AGE_S_DEFAULT
    brand: Annotated[Text, "The service's name in messages, if it differs from `operator.brand`."] = ""
    utc_offset_minutes: Annotated[
        Annotated[int, _OFFSET] | None,
        Meta(title=_OFFSET.title),
        "The time zone of times in messages and of `start`. The default is the recipient's country, and the"
        " operator's for "
        "`start`.",
    ] = None
    service_code: Annotated[Text, "The USSD code that messages ask customers to dial."] = ""
    customer_care: CustomerCare = ""
    grammar: Annotated[
        str, one_of(GRAMMARS), "The format of receipts. `short` fits one SMS, and `mpesa` suits bookkeeping programs."
    ] = SHORT
    mask_payer_numbers: Annotated[bool, "Show a customer's number as 07*****002 in messages to tills and paybills."] = (
        False
    )
    log: Log = Log()
    traces: Traces = Traces()
    operator: OperatorTable = OperatorTable()


@dataclass(frozen=True, slots=True)
class SmsConfig:
    metrics_address: tuple[str, int]
    tls: TlsFiles
    nodes: tuple[str, ...]
    book_file: Path
    settings: OutboxSettings
    make_gateway: _MakeGateway
    standby: bool = False
    shards: int = 1


def load_config(path: Path, start: str = "") -> SmsConfig:
    """Return the validated configuration. `start` overrides the file's value. Raises ConfigError."""
    with reading(path, SmsFile) as file:
        file.operator.apply()
        if file.shards > 1 and not file.standby:
            raise ConfigError("shards: more than one needs standby = true")
        config = SmsConfig(
            metrics_address=host_and_port(file.listen.metrics),
            tls=TlsFiles(file.tls.ca, file.tls.cert, file.tls.key),
            nodes=file.nodes,
            book_file=file.book_file,
            settings=_settings(file, start or file.start),
            make_gateway=_gateway(file),
            standby=file.standby,
            shards=file.shards,
        )
    if not file.customer_care:
        _log.warning(
            "%s: customer_care is not set, so messages send customers to an agent instead of naming a number to call",
            path,
        )
    return config


def _settings(file: SmsFile, start: object) -> OutboxSettings:
    style = Style(
        brand=file.brand or current_operator().brand,
        default_language=file.first_language,
        layout=file.layout(current_operator().brand),
        clock=None if file.utc_offset_minutes is None else Clock(file.utc_offset_minutes),
        service_code=file.service_code,
        customer_care=file.customer_care,
        grammar=file.grammar,
        masks_payer_numbers=file.mask_payer_numbers,
    )
    return OutboxSettings(
        style,
        from_beginning=start == "beginning",
        from_ns=_time_ns(start, style.clock or home_clock()) if start not in ("now", "beginning") else 0,
        age_s_max=file.age_s_max,
        senders=_senders(file),
        texts_per_second_max=file.texts_per_second_max or math.inf,
    )


def _senders(file: SmsFile) -> int:
    """Return the number of senders, limited to what the SMPP windows hold.

    A message that waited for a window could otherwise be sent during a pause.
    """
    gateway = file.gateway
    return min(file.senders, gateway.binds * gateway.window) if isinstance(gateway, SmppGateway) else file.senders


def _time_ns(value: object, clock: Clock) -> int:
    """Parse a time, which is local unless it has a UTC offset."""
    try:
        moment = datetime.fromisoformat(str(value))
    except ValueError as error:
        raise ConfigError(f"start: must be {_START_RULE}, is {value!r}") from error
    return clock.timestamp_ns(moment)


def _gateway(file: SmsFile) -> _MakeGateway:
    gateway = file.gateway
    if isinstance(gateway, FileGateway):
        return lambda _: FileSink(gateway.file)
    if isinstance(gateway, AfricasTalkingGateway):
        key = secret_in(gateway.api_key_file, "gateway.api_key_file").decode("ascii", "replace")
        return lambda _: AfricasTalkingSms(
            gateway.url, gateway.username, key, gateway.sender,
            connections=file.senders, logs_message_ids=gateway.log_message_ids,
        )  # fmt: skip
    host, port = host_and_port(gateway.address)
    password = secret_in(gateway.password_file, "gateway.password_file").decode("ascii", "replace")
    login = Login(
        host, port, gateway.system_id, password, gateway.system_type,
        binds_separately=gateway.bind == SEPARATE, tls=tls_context(gateway, "gateway"),
    )  # fmt: skip
    settings = SmppSettings(
        login, gateway.sender, gateway.binds, gateway.window, gateway.delivery_reports,
        gateway.alphabet, gateway.source_ton, gateway.source_npi,
    )  # fmt: skip
    return lambda count_report: SmppPool(settings, count_report)
