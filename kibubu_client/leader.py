"""Sends calls to the leader. `attempts.py` decides on retries, and `hedging.py` handles an unresponsive node."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Sequence
from typing import Any, overload

import grpc
from kibubu.streams.v1 import streams_pb2_grpc

from kibubu_client.attempts import ATTEMPT_S_MAX, Attempts, Ending, Route, failure_of
from kibubu_client.call_slots import CallSlots
from kibubu_client.channels import TO_NODE, TlsFiles, TlsIdentity
from kibubu_client.errors import (
    InvalidRequestError,
    KibubuError,
    NotAppliedError,
    OlderReleaseError,
    UnknownOutcomeError,
)
from kibubu_client.hedging import HedgedRequest, silence_s
from kibubu_client.reasons import METADATA
from kibubu_client.streams import STREAMED_METHODS, StreamedMethod

RELOAD_EVERY_S = 1.0  # a call checks the TLS files if they have not been checked for this long
HANDSHAKE_S_MAX = 30.0  # how long after that check was due calls may still use the old files
REPLACED_OPEN_S = 15.0  # longer than one attempt, and than a feed's wait for its next page
# A node closes the connection, or refuses the call, when the caller's certificate has expired or was revoked.
_MAYBE_ITS_CERTIFICATE = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.PERMISSION_DENIED)


class LeaderCaller:
    def __init__(self, addresses: Sequence[str], tls: TlsFiles, *, key: bytes = b"") -> None:
        """Connect to the nodes at `addresses`. If the key file is encrypted, pass the decrypted PEM as `key`."""
        if not addresses:
            raise ValueError("addresses: at least one node is needed")
        self._identity = TlsIdentity(tls, key)
        self._addresses = tuple(addresses)
        self._channels = self._connected()
        self.node_count = len(self._channels)
        self._next: dict[str, grpc.aio.Channel] = {}  # channels with newer TLS files, still connecting
        self._move_by_s = 0.0
        self._replaced: dict[grpc.aio.Channel, asyncio.Task[None]] = {}  # kept open for calls in flight
        self._reload_at_s = time.monotonic() + RELOAD_EVERY_S
        self._methods: dict[tuple[str, type[Any], str], Any] = {}
        self._route = Route(self._addresses)
        self._older_nodes_max = 0
        self._last: dict[str, tuple[float, float]] = {}  # when each method's latest answered call began and ended
        self._slots = defaultdict[str, CallSlots](CallSlots)  # by method, so that a burst of one delays no other

    def skip_older_nodes(self) -> None:
        self._older_nodes_max = len(self._addresses)

    @property
    def leader(self) -> str:
        """Return the address that the next call tries first."""
        return self._route.address

    @property
    def channels(self) -> Sequence[grpc.aio.Channel]:
        """Return a channel to each node, for calls that any node serves. Each access uses the current certificate."""
        return _Channels(self)

    async def close(self) -> None:
        try:
            await asyncio.gather(*(one.close() for one in self._methods.values() if isinstance(one, StreamedMethod)))
        finally:
            for closing in self._replaced.values():
                closing.cancel()
            channels = (*self._replaced, *self._channels.values(), *self._next.values())
            await asyncio.gather(*(channel.close() for channel in channels))

    def _connected(self) -> dict[str, grpc.aio.Channel]:
        credentials, options = self._identity.channel_credentials(), self._identity.options(TO_NODE)
        return {address: grpc.aio.secure_channel(address, credentials, options=options) for address in self._addresses}

    def renewed(self) -> dict[str, grpc.aio.Channel]:
        """Return the channels by address, after recreating them if the TLS files have been replaced."""
        self._reload()
        self._move_over()
        return self._channels

    def _follow_files(self, now_s: float) -> None:
        """Switch to channels with new TLS files once they have connected to the leader, or the grace time is over.

        Calls use the old channels until then, so that none has to wait for a handshake.
        """
        if now_s >= self._reload_at_s or self._identity.is_outdated:
            self._reload()
        if self._next:
            state = self._next[self._route.address].get_state(try_to_connect=True)
            if state is grpc.ChannelConnectivity.READY or now_s >= self._move_by_s:
                self._move_over()

    def _reload(self) -> None:
        if self._identity.renew():
            self._retire(self._next)
            self._next, self._move_by_s = self._connected(), self._reload_at_s + HANDSHAKE_S_MAX
        self._reload_at_s = time.monotonic() + RELOAD_EVERY_S

    def _move_over(self) -> None:
        if self._next:
            self._retire(self._channels)
            self._channels, self._next = self._next, {}
            self._methods.clear()

    def _retire(self, channels: dict[str, grpc.aio.Channel]) -> None:
        self._replaced |= {one: asyncio.create_task(self._close_later(one)) for one in channels.values()}

    async def _close_later(self, channel: grpc.aio.Channel) -> None:
        await asyncio.sleep(REPLACED_OPEN_S)
        await channel.close()
        del self._replaced[channel]

    async def call(
        self, stub: type[Any], method: str, request: Any, deadline_s: float, *, waits: bool = False,
        attempt_s_max: float = 0.0,
    ) -> Any:  # fmt: skip
        """Call `method` on the leader, retrying until the deadline, and return the response.

        Raise NotAppliedError or UnknownOutcomeError at the deadline, and InvalidRequestError at once. Set `waits` for a
        long poll, where a slow response is no reason to try another node. `attempt_s_max` replaces the usual limit of
        one attempt.
        """
        end_s = time.monotonic() + deadline_s
        attempts = Attempts(self._route, end_s, older_nodes_max=self._older_nodes_max)
        # A long poll leaves the leader idle, so it shares no limit.
        slots, start_by_s = CallSlots() if waits else self._slots[method], end_s - min(ATTEMPT_S_MAX, deadline_s / 2)
        while await slots.take(start_by_s - time.monotonic()):
            now_s, address = time.monotonic(), self._route.address
            try:
                self._follow_files(now_s)
                channels, timeout_s = self._channels, attempts.timeout_s(now_s, attempt_s_max)
                return await self._attempt(attempts, stub, method, request, timeout_s, waits=waits)
            except grpc.aio.AioRpcError as error:
                failure = failure_of(error)
                is_renewed = failure.code in _MAYBE_ITS_CERTIFICATE and self.renewed() is not channels
                if ending := attempts.failed(failure, time.monotonic(), retries_denied=is_renewed):
                    raise _error_of(ending, error, attempts, deadline_s) from error
            finally:
                slots.release(time.monotonic() - now_s)
            if pause_s := attempts.move_on(address, failure):
                await asyncio.sleep(pause_s)
        if attempts.maybe_happened:
            raise UnknownOutcomeError(
                "too many calls wait for the leader, and the outcome is unknown; retry with the same ID"
            )
        raise NotAppliedError("too many calls wait for the leader; nothing was applied, so try again")

    async def _attempt(
        self, attempts: Attempts, stub: type[Any], method: str, request: Any, timeout_s: float, *, waits: bool
    ) -> Any:
        def ask(node: str) -> Any:
            return self._method(node, stub, method)(request, timeout=timeout_s, metadata=METADATA.get())

        address, began_s = self._route.address, time.monotonic()
        call = ask(address)
        others = [other for other in self._addresses if other != address]
        hedge = HedgedRequest(self._route, call, others, ask, silence_s(self._last.get(method), began_s, timeout_s))
        if waits:
            hedge.end()
        try:
            answer = await call
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if not hedge.address or (task is not None and task.cancelling()):
                raise  # the caller has given up
            return hedge.answer
        finally:
            hedge.end()
            attempts.maybe_happened |= hedge.maybe_happened
        self._route.answered, self._last[method] = address, (began_s, time.monotonic())
        return answer

    def _method(self, address: str, stub: type[Any], method: str) -> Any:
        key = (address, stub, method)
        if key not in self._methods:
            channel = self._channels[address]
            call = getattr(stub(channel), method)
            if method in STREAMED_METHODS:
                call = StreamedMethod(call, getattr(streams_pb2_grpc.StreamsServiceStub(channel), method))
            self._methods[key] = call
        return self._methods[key]


class _Channels(Sequence[grpc.aio.Channel]):
    def __init__(self, caller: LeaderCaller) -> None:
        self._caller = caller

    def __len__(self) -> int:
        return self._caller.node_count

    @overload
    def __getitem__(self, place: int) -> grpc.aio.Channel: ...
    @overload
    def __getitem__(self, place: slice) -> Sequence[grpc.aio.Channel]: ...
    def __getitem__(self, place: int | slice) -> grpc.aio.Channel | Sequence[grpc.aio.Channel]:
        return tuple(self._caller.renewed().values())[place]


def _error_of(ending: Ending, error: grpc.aio.AioRpcError, attempts: Attempts, deadline_s: float) -> KibubuError:
    if attempts.maybe_happened and error.code() is grpc.StatusCode.UNIMPLEMENTED:
        return UnknownOutcomeError(
            "the outcome is unknown: a newer node may have applied the call, and the retry reached an older "
            f"node that does not implement it: {error.details()}"
        )
    if ending is Ending.INVALID:
        return InvalidRequestError(f"{error.code().name.lower()}: {error.details()}")
    if ending is Ending.OLDER_RELEASE:
        return OlderReleaseError(
            "the leader runs an older release, which does not implement this call; nothing was changed"
        )
    why = "permission denied at the moment" if ending is Ending.DENIED else f"no answer within {deadline_s:g} s"
    kind = UnknownOutcomeError if attempts.maybe_happened else NotAppliedError
    return kind(f"{why}: {error.details()}")
