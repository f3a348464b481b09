"""Sends and receives messages on open gRPC streams without switching threads, by using gRPC's private interface.

The public interface passes each message to another thread, which costs more than sending a small message.

gRPC releases a call when the last operation in its `due` set has ended, but closing a channel or server waits for every
operation that was started. Each operation started here must therefore be added to `due`, or a stopping node hangs.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import grpc
from grpc import _server as served
from grpc._cython import cygrpc  # type: ignore[attr-defined, unused-ignore]  # varies with mypy's cache

_SEND = cygrpc.OperationType.send_message
_RECEIVED = served._RECEIVE_MESSAGE_TOKEN


class DirectReceiver:
    """A receiver for one server stream whose request iterator is no longer read.

    `on_message` runs on the thread that reads the server's sockets, so it must not raise. It returns whether to keep
    receiving. `on_end` is called after the last message.
    """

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
        """Start receiving the next message. Return False if the call has ended. The caller must hold the condition."""
        if served._is_rpc_state_active(self._state):
            self._call.start_server_batch((cygrpc.ReceiveMessageOperation(0),), self._received)
            return True
        return False

    def _received(self, event: Any) -> Any:
        """Deliver a message.

        Return what gRPC's server expects: (state, callbacks) of a finished call, else (None, ()).
        """
        message = event.batch_operations[0].message()
        more = message is not None and self._on_message(message)
        with self._state.condition:
            if more and self._begin():
                return None, ()  # the next receive takes this one's place in `due`
            ended = served._possibly_finish_call(self._state, _RECEIVED)
        self._on_end()
        return ended


class DirectSender:
    """A sender for one client stream.

    gRPC accepts one message at a time, so the caller must wait for `on_sent`, which runs on the channel's thread.
    """

    def __init__(self, call: Any, on_sent: Callable[[], None]) -> None:
        self._call, self._state = call._call, call._state
        self._on_sent = on_sent

    def send(self, message: bytes) -> bool:
        """Start sending a message. Return False if the call has ended, in which case `on_sent` is not called."""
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
        """Handle a completed send, and return whether the call has ended.

        No lock is needed: `due` cannot be empty until this same thread has handled the call's end, and no operation is
        started after that.
        """
        self._state.due.remove(_SEND)
        is_over = not self._state.due
        self._on_sent()
        return is_over
