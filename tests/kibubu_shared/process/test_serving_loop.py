"""A busy server accepts waiting connections together, and runs its requests in lockstep."""

import asyncio
import socket
import ssl
from collections import Counter
from contextlib import ExitStack

import pytest
import uvloop

from kibubu_shared.admin.access.certificates import ensure_certificates
from kibubu_shared.process.certificates import Https, server_context
from kibubu_shared.process.serving_loop import (
    ACCEPTS_IN_ITERATION_MAX,
    NEXT_STAGE,
    STAGES_IN_ITERATION_MAX,
    ServingLoop,
)
from tests.lockstep import in_lockstep


def waiting_clients(stack, server, count):
    return [stack.enter_context(socket.create_connection(server.sockets[0].getsockname())) for _ in range(count)]


def test_a_burst_is_accepted_in_a_few_iterations():
    count, iteration, accepted, options = 2 * ACCEPTS_IN_ITERATION_MAX + 1, 0, Counter(), set()

    class Counting(asyncio.Protocol):
        def connection_made(self, transport):
            accepted[iteration] += 1
            options.add(transport.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY))
            transport.close()

    async def serve():
        nonlocal iteration
        async with await asyncio.get_running_loop().create_server(Counting, "127.0.0.1", 0, backlog=count) as server:
            with ExitStack() as stack:
                waiting_clients(stack, server, count)
                while accepted.total() < count:
                    iteration += 1
                    await asyncio.sleep(0)

    uvloop.run(serve(), loop_factory=ServingLoop)
    assert len(accepted) < 10
    assert max(accepted.values()) <= ACCEPTS_IN_ITERATION_MAX
    assert 0 not in options


def test_every_connection_of_a_burst_needs_tls(tmp_path, caplog):
    ensure_certificates(tmp_path, [("node", "a")])
    tls = server_context(Https(tmp_path / "node-a.crt", tmp_path / "node-a.key"))
    secure = {"ssl": ssl.create_default_context(cafile=tmp_path / "ca.crt"), "server_hostname": "127.0.0.1"}

    class Greeting(asyncio.Protocol):
        def connection_made(self, transport):
            self.transport = transport

        def data_received(self, data):
            self.transport.write(b"hello")

    async def is_greeted(client, options):
        reader, writer = await asyncio.open_connection(sock=client, **options)
        writer.write(b"GET / HTTP/1.1\r\n\r\n")
        received = await reader.read(5)
        writer.close()
        await writer.wait_closed()
        return received == b"hello"

    async def serve():
        async with await asyncio.get_running_loop().create_server(Greeting, "127.0.0.1", 0, ssl=tls) as server:
            with ExitStack() as stack:
                return await asyncio.gather(*map(is_greeted, waiting_clients(stack, server, 6), [secure, {}] * 3))

    assert uvloop.run(serve(), loop_factory=ServingLoop) == [True, False] * 3
    assert not [one for one in caplog.records if one.name == "asyncio" and one.levelname == "ERROR"]


async def test_coroutines_finish_each_stage_together_even_if_one_fails():
    stages = []

    async def divide(by):
        for stage in "ab":
            stages.append(f"{stage}{by}")
            await NEXT_STAGE
        return await asyncio.sleep(0.001, 6 // by)

    first, failed, last = await in_lockstep(divide(1), divide(0), divide(2))
    assert (first, type(failed), last) == (6, ZeroDivisionError, 3)
    assert stages == ["a1", "a0", "a2", "b1", "b0", "b2"]


async def test_a_coroutine_with_endless_stages_lets_the_loop_run():
    async def poll():
        stages, called = 0, []
        asyncio.get_running_loop().call_soon(called.append, True)
        while not called:
            stages += 1
            await NEXT_STAGE
        return stages

    assert await in_lockstep(poll()) == [STAGES_IN_ITERATION_MAX]


@pytest.mark.parametrize("pause", [asyncio.Future, lambda: NEXT_STAGE], ids=["waiting", "between stages"])
async def test_a_time_out_interrupts_only_its_own_coroutine(pause):
    async def overdue():
        try:
            async with asyncio.timeout(0.001), asyncio.timeout(3_600):
                while True:
                    await pause()
        except TimeoutError:
            return await asyncio.sleep(0.001, asyncio.current_task().cancelling())

    assert await in_lockstep(overdue(), asyncio.sleep(0.02, "other")) == [0, "other"]


async def test_a_cancellation_just_after_the_awaited_result_is_not_lost():
    async def wait():
        future, loop = asyncio.Future(), asyncio.get_running_loop()
        loop.call_soon(future.set_result, None)
        loop.call_soon(asyncio.current_task().cancel)
        await future

    assert list(map(type, await in_lockstep(wait()))) == [asyncio.CancelledError]


async def test_a_coroutine_resumes_as_early_as_a_task_would():
    async def is_late():
        future, later = asyncio.Future(), []
        asyncio.get_running_loop().call_soon(future.add_done_callback, later.append)
        asyncio.get_running_loop().call_soon(future.set_result, None)
        await future
        return bool(later)

    assert await in_lockstep(is_late()) == [await is_late()] == [False]


async def test_a_coroutine_can_cancel_itself_and_use_a_task_group():
    async def cancel_self():
        asyncio.current_task().cancel()
        await asyncio.Future()

    async def fail_in_group():
        async with asyncio.TaskGroup() as group:
            group.create_task(asyncio.wait_for(asyncio.Future(), 0))
            await asyncio.Future()

    assert list(map(type, await in_lockstep(cancel_self(), fail_in_group()))) == [
        asyncio.CancelledError,
        ExceptionGroup,
    ]
