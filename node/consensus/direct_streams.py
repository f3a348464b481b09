"""Messages into and out of running streams of gRPC on the threads that have them anyway, which gRPC's public interface
does not offer: it hands each one to another thread, which for a small message costs more than sending it.

gRPC forgets a call when the last operation in its `due` set has ended, but closing a channel or a server waits for
every operation that was started. So one started here must be entered in `due`, or a stopping node waits for ever.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import grpc
from grpc import _server as served
from grpc._cython import cygrpc  # type: ignore[attr-defined]  # the stubs leave it out; grpcio is pinned

_SEND = cygrpc.OperationType.send_message
_RECEIVED = served._RECEIVE_MESSAGE_TOKEN


class DirectReceiver:
    """Receives on one server stream whose iterator is no longer read. `on_message` runs on the thread that reads the
    server's sockets, so it must not raise; it returns whether to go on. `on_end` is called after the last message."""

    def __init__(
        self, context: grpc.ServicerContext, on_message: Callable[[bytes], bool], on_end: Callable[[], None]
    ) -> None:
        rpc: Any = context
        self._call, self._state = rpc._rpc_event.call, rpc._state
        self._on_message, self._on_end = on_message, on_end

    def start(self) -> None:
        with self._state.condition:
            begun = self._begin()
            if begun:
                self._state.due.add(_RECEIVED)
        if not begun:
            self._on_end()

    def _begin(self) -> bool:
        """False = the call is over. The caller has the condition."""
        if served._is_rpc_state_active(self._state):
            self._call.start_server_batch((cygrpc.ReceiveMessageOperation(0),), self._received)
            return True
        return False

    def _received(self, event: Any) -> Any:
        """Returns what gRPC's server expects: (state, callbacks) of a finished call, otherwise (None, ())."""
        message = event.batch_operations[0].message()
        more = message is not None and self._on_message(message)
        with self._state.condition:
            if more and self._begin():
                return None, ()  # the next one is due instead
            ended = served._possibly_finish_call(self._state, _RECEIVED)
        self._on_end()
        return ended


class DirectSender:
    """Sends on one client stream. gRPC takes one message at a time, so the caller must wait for `on_sent`, which
    runs on the channel's thread."""

    def __init__(self, call: Any, on_sent: Callable[[], None]) -> None:
        self._call, self._state = call._call, call._state
        self._on_sent = on_sent

    def send(self, message: bytes) -> bool:
        """False = the call is over, and `on_sent` will not be called."""
        with self._state.condition:
            if self._state.code is not None:
                return False
            self._state.due.add(_SEND)
            begun = False
            try:
                begun = self._call.operate((cygrpc.SendMessageOperation(message, 0),), self._sent)
            except ValueError:  # the channel is closed
                pass
            finally:
                if not begun:
                    self._state.due.remove(_SEND)
        return begun

    def _sent(self, event: object) -> bool:
        """Whether the call is over. No lock is needed: `due` cannot be empty until this same thread has handled the
        call's end, and after that no operation is started."""
        self._state.due.remove(_SEND)
        is_over = not self._state.due
        self._on_sent()
        return is_over
