"""The servers' event loop, which takes waiting connections and gRPC events together, and runs requests in lockstep.

uvloop accepts one connection in each iteration, and gRPC reads one wake-up signal. An iteration of a busy server takes
tens of milliseconds, so clients would wait for seconds.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import socket
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, TypeVarTuple, cast

import uvloop

ACCEPTS_IN_ITERATION_MAX = 128  # so that a burst of connections does not delay the requests in progress
STAGES_IN_ITERATION_MAX = 32  # so that a coroutine that polls with `asyncio.sleep(0)` cannot block the loop
_SIGNALS_READ_MAX = 4_096
_Arguments = TypeVarTuple("_Arguments")


class ServingLoop(uvloop.Loop):
    def add_reader(self, fd: Any, callback: Callable[[*_Arguments], Any], *args: *_Arguments) -> None:
        if getattr(getattr(callback, "func", None), "__qualname__", "") == "PollerCompletionQueue._handle_events":
            super().add_reader(fd, _handle_grpc_events, fd, callback)
        else:
            super().add_reader(fd, callback, *args)

    async def create_server(
        self, protocol_factory: Callable[[], asyncio.BaseProtocol], *address: Any, **options: Any
    ) -> asyncio.Server:
        tls = {name: value for name, value in options.items() if name.startswith("ssl")}
        starting: set[asyncio.Task[None]] = set()

        def on_accepted() -> asyncio.BaseProtocol:
            self.call_soon(accept_others)
            return protocol_factory()

        def accept_others() -> None:
            for listener in server.sockets:
                # The usual error says that nobody is waiting. uvloop handles any other at its own next attempt.
                with contextlib.suppress(OSError), listener.dup() as accepting:
                    for _ in range(ACCEPTS_IN_ITERATION_MAX - 1):
                        starting.add(task := self.create_task(start(accepting.accept()[0])))
                        task.add_done_callback(starting.discard)

        async def start(connection: socket.socket) -> None:
            with contextlib.suppress(OSError):  # a failed TLS handshake has already closed the connection
                await self.connect_accepted_socket(protocol_factory, connection, **tls)

        server = cast("asyncio.Server", await super().create_server(on_accepted, *address, **options))
        return server


def _handle_grpc_events(signals: socket.socket, handle_all: Callable[..., object]) -> None:
    """Empty the socket to which gRPC's thread writes a byte for each event. A few hundred bytes block that thread.

    The bytes are read first, so that no event is left without its signal.
    """
    with contextlib.suppress(BlockingIOError):  # The loop of another thread has read them.
        signals.recv(_SIGNALS_READ_MAX)
    handle_all()


class _NextStage:
    __await__ = (None,).__iter__


NEXT_STAGE = cast("Awaitable[None]", _NextStage())  # `asyncio.sleep(0)` without a Python call


class Lockstep:
    """Runs coroutines in turns: each runs up to its next `await NEXT_STAGE` before any of them goes further.

    A short stage that runs for many requests in a row stays in the processor's caches and branch predictor, which makes
    it up to a third cheaper. Switching between asyncio's own tasks would cost as much as that saves.
    """

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._ready: list[LockstepTask] = []

    def schedule(self, task: LockstepTask) -> None:
        if not self._ready:
            self._loop.call_soon(self._run)
        self._ready.append(task)

    def resume(self, task: LockstepTask) -> None:
        """Run the task's next stage now. Another iteration of a busy loop would bring its time-outs closer."""
        if self._run_stage([task]):
            self.schedule(task)

    def _run(self) -> None:
        tasks, self._ready = self._ready, []
        for _ in range(STAGES_IN_ITERATION_MAX):
            if not (tasks := self._run_stage(tasks)):
                return
        for task in tasks:
            self.schedule(task)

    def _run_stage(self, tasks: list[Any]) -> list[LockstepTask]:
        """Resume each task once, and return those that can go on at once."""
        loop, enter, leave, ready = self._loop, asyncio._enter_task, asyncio._leave_task, []
        for task in tasks:
            enter(loop, task)  # for `asyncio.current_task`
            try:
                if task.must_cancel:
                    task.must_cancel = False
                    future = task.coroutine.throw(asyncio.CancelledError())
                else:
                    future = task.coroutine.send(None)
            except StopIteration as stop:
                task.on_done(stop.value)
            except (Exception, asyncio.CancelledError) as error:
                task.on_done(error)
            else:
                if future is None:
                    ready.append(task)
                else:
                    future._asyncio_future_blocking, task.awaited = False, future  # as in `asyncio.Task`
                    future.add_done_callback(task.wake)
                    task.must_cancel = task.must_cancel and not future.cancel()
            finally:
                leave(loop, task)
        return ready


class LockstepTask:
    """A coroutine in a `Lockstep`, with the methods of `asyncio.Task` that time-outs use ("Extending asyncio" in
    Python's manual). It has no context of its own, so it must not set context variables.

    `on_done` receives the coroutine's result or exception, and must not raise.
    """

    __slots__ = ("_cancellations", "_lockstep", "awaited", "coroutine", "must_cancel", "on_done")

    def __init__(self, lockstep: Lockstep, on_done: Callable[[Any], None]) -> None:
        self._lockstep, self.on_done = lockstep, on_done
        self.awaited: asyncio.Future[Any] | None = None

    def start(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        """Run a coroutine. The task's previous coroutine must have ended."""
        self.coroutine, self.must_cancel, self._cancellations = coroutine, False, 0
        self._lockstep.schedule(self)

    def wake(self, _: object) -> None:
        self.awaited = None
        self._lockstep.resume(self)

    def done(self) -> bool:
        return inspect.getcoroutinestate(self.coroutine) == inspect.CORO_CLOSED

    def cancel(self) -> None:
        self._cancellations += 1
        self.must_cancel = self.awaited is None or not self.awaited.cancel()

    def cancelling(self) -> int:
        return self._cancellations

    def uncancel(self) -> int:
        self._cancellations -= 1
        return self._cancellations
