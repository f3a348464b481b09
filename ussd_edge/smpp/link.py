"""This module keeps a link to a message centre bound, and binds again whenever the connection ends.

The USSD bridge and the SMS outbox both use the link, and share the settings in LinkTable.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Annotated

from msgspec import Meta

from kibubu_shared.process.config import ConfigError, Table
from kibubu_shared.process.settings import OptionalPath, between, one_of
from ussd_edge.smpp.alphabets import ALPHABETS, GSM
from ussd_edge.smpp.connection import TIMEOUT_S, Connection, DeliverSm, LinkError, SmppResponse

PAUSE_S_MIN, PAUSE_S_MAX = 0.5, 30.0  # between bind attempts
TRANSCEIVER, SEPARATE = "transceiver", "separate"
_TON_MAX, _NPI_MAX = 6, 18
_log = logging.getLogger("kibubu.smpp")


class NotBoundError(LinkError):
    """The request was certainly not sent."""


@dataclass(frozen=True, slots=True)
class Login:
    host: str
    port: int
    system_id: str
    password: str = field(repr=False)
    system_type: str = ""
    binds_separately: bool = field(default=False, kw_only=True)  # as a transmitter and a receiver
    tls: ssl.SSLContext | None = field(default=None, kw_only=True)


class SmppLink:
    def __init__(self, login: Login, take: Callable[[DeliverSm], None]) -> None:
        """`take` is called with each deliver_sm."""
        self._login, self._take = login, take
        # The connections of the last successful bind: a transceiver, or a transmitter and then a receiver.
        self._bound: tuple[Connection, ...] = ()
        self._binding: asyncio.Task[None] | None = None
        self._tried = asyncio.Event()  # pulsed after each bind attempt, successful or not
        self._has_tried = False
        self._began_s = time.time()

    @property
    def is_bound(self) -> bool:
        return bool(self._bound) and self._bound[0].is_open and self._bound[-1].is_open

    @property
    def is_down(self) -> bool:
        """Whether the link is unbound after at least one bind attempt."""
        return self._has_tried and not self.is_bound

    def last_contact_s(self) -> float:
        """Return the Unix time at which the centre last sent anything on a bound connection, or at which the link
        started.
        """
        return min((connection.last_contact_s for connection in self._bound), default=self._began_s)

    def start(self) -> asyncio.Task[None]:
        """Start and return the task that keeps the link bound until `close`."""
        if self._binding is None:
            self._binding = asyncio.create_task(self._stay_bound())
        return self._binding

    async def submit(self, **fields: object) -> SmppResponse:
        """Send a submit_sm, and return its response.

        If the link is unbound, wait for the next scheduled bind, because centres lock out clients that bind too often.
        Raises LinkError.
        """
        return await (await self.bound()).ask("submit_sm", **fields)

    async def bound(self) -> Connection:
        """Return the bound connection, after waiting for the next bind attempt if necessary. Raises NotBoundError."""
        if not self.is_bound:
            self.start()
            await self._tried.wait()
        return self._connection()

    async def close(self) -> None:
        if self._binding is not None:
            self._binding.cancel()
            await asyncio.wait([self._binding])
        for connection in self._bound:
            with contextlib.suppress(LinkError):
                await connection.ask("unbind")
            await connection.close()

    def _connection(self) -> Connection:
        if not self.is_bound:
            raise NotBoundError("not bound to the message centre")
        return self._bound[0]

    async def _stay_bound(self) -> None:
        pause_s = PAUSE_S_MIN
        while True:
            try:
                await self._bind()
            except (LinkError, OSError, UnicodeError) as error:  # UnicodeError: the host or password cannot be encoded
                reason = error if isinstance(error, LinkError | ssl.SSLError) else type(error).__name__
                _log.warning("not bound to the message centre: %s", reason)
            self._has_tried = True
            self._tried.set()
            self._tried.clear()
            if self.is_bound:
                pause_s = PAUSE_S_MIN
                await self._hold()
            for connection in self._bound:
                await connection.close()
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_S_MAX)

    async def _bind(self) -> None:
        login, connections = self._login, []
        async with contextlib.AsyncExitStack() as on_failure:
            for name in ("bind_transmitter", "bind_receiver") if login.binds_separately else ("bind_transceiver",):
                async with asyncio.timeout(TIMEOUT_S):
                    reader, writer = await asyncio.open_connection(login.host, login.port, ssl=login.tls)
                connections.append(connection := Connection(reader, writer, self._take))
                on_failure.push_async_callback(connection.close)
                response = await connection.ask(
                    name, system_id=login.system_id, password=login.password, system_type=login.system_type
                )
                if response.status:
                    raise NotBoundError(f"the bind was refused with status {response.status:#x}")
            self._bound = tuple(connections)
            on_failure.pop_all()

    async def _hold(self) -> None:
        """Keep the connections alive, and return when one of them has ended."""
        _log.info("bound to the message centre")
        keeping = [asyncio.create_task(connection.keep_alive()) for connection in self._bound]
        try:
            await asyncio.wait(keeping, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in keeping:
                task.cancel()
        _log.warning("the connection to the message centre was lost; binding again")


class LinkTable(Table, frozen=True, kw_only=True):
    alphabet: Annotated[str, one_of(ALPHABETS), "The centre's default alphabet, for `data_coding` 0."] = GSM
    source_ton: Annotated[
        Annotated[int, between(0, _TON_MAX)] | None,
        Meta(title=f"0 to {_TON_MAX}"),
        "The sender's type of number. The default is 3, or 5 for a name.",
    ] = None
    source_npi: Annotated[int, between(0, _NPI_MAX), "The sender's numbering plan."] = 0
    bind: Annotated[
        str, one_of((TRANSCEIVER, SEPARATE)), "`separate` binds a transmitter and a receiver on two connections."
    ] = TRANSCEIVER
    tls: Annotated[bool, "Connect with TLS, and verify the centre's certificate and host name."] = False
    tls_ca_file: Annotated[OptionalPath, "The certificate authorities to trust instead of the system's."] = None


def tls_context(table: LinkTable, table_name: str) -> ssl.SSLContext | None:
    """Return the link's TLS context, or None without TLS. Raises ConfigError."""
    if not table.tls:
        if table.tls_ca_file is not None:
            raise ConfigError(f"{table_name}.tls_ca_file: needs tls = true")
        return None
    try:
        return ssl.create_default_context(cafile=table.tls_ca_file)
    except OSError as error:
        raise ConfigError(f"{table_name}.tls_ca_file: must be a readable file of PEM certificates") from error
