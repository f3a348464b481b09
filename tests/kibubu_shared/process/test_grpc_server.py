"""The gRPC server accepts many calls in few iterations of its event loop, survives bad ones, and stops cleanly."""

import asyncio
import select
import socket
import time
from collections import Counter
from contextlib import asynccontextmanager

import grpc
import pytest
import uvloop

from kibubu_shared.process.grpc_server import ACCEPTORS_PER_METHOD, GrpcServer
from kibubu_shared.process.serving_loop import ServingLoop
from node.service.rpc.auth import server_options

PAY, CHECK = "/a.Service/Pay", "/a.Service/Check"


@asynccontextmanager
async def serving(handler, server=None, on_failure=None):
    """Yield a server, and a channel whose calls need no event loop."""
    failures = []
    if server is None:
        server = GrpcServer(server_options(), on_failure or failures.append)
        server.register([PAY, CHECK])
    methods = dict.fromkeys(("Pay", "Check"), grpc.unary_unary_rpc_method_handler(handler))
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("a.Service", methods)])
    with grpc.insecure_channel(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}") as channel:
        await server.start()
        try:
            await asyncio.to_thread(channel.unary_unary(CHECK), b"connect")
            yield server, channel
        finally:
            await server.stop(None)
    assert failures == []


async def echo(request, _):
    return request


async def iterations_of_a_burst(server=None):
    """Return the iteration in which each of 60 payments was handled, and that of a check which was sent after them."""
    handled, iteration = {}, 0

    async def note(request, _):
        handled[request] = iteration
        return request

    async with serving(note, server) as (_, channel):
        calls = [channel.unary_unary(PAY).future(b"%d" % number) for number in range(60)]
        calls.append(channel.unary_unary(CHECK).future(b"check"))
        with pytest.raises(grpc.RpcError, match="metadata"):  # gRPC itself refuses it, after it has read the others.
            channel.unary_unary(CHECK)(b"", metadata=[("large", "x" * 50_000)], timeout=60)
        while not all(one.done() for one in calls):
            time.sleep(0.005)
            await asyncio.sleep(0)
            iteration += 1
        return [handled[one.result()] for one in calls]


async def test_a_burst_is_accepted_together_and_another_method_does_not_wait_behind_it():
    *payments, check = await iterations_of_a_burst()
    assert check < max(payments)
    assert max(Counter(payments).values()) >= ACCEPTORS_PER_METHOD > 1


async def test_grpc_alone_needs_several_iterations_for_each_call():
    *payments, check = await iterations_of_a_burst(grpc.aio.server(options=server_options()))
    assert check > 2 * len(payments)


async def test_a_stopping_server_answers_its_calls_and_leaves_no_task():
    arrived, may_answer, before = asyncio.Event(), asyncio.Event(), asyncio.all_tasks()

    async def answer_later(request, _):
        if request == b"pay":
            arrived.set()
            await may_answer.wait()
        return request

    async with serving(answer_later) as (server, channel):
        call = channel.unary_unary(PAY).future(b"pay")
        await arrived.wait()
        asyncio.get_running_loop().call_later(0.05, may_answer.set)
        await server.stop(60)
        assert call.result() == b"pay"
    await asyncio.wait_for(asyncio.gather(*asyncio.all_tasks() - before), 60)


async def test_a_failure_to_accept_is_reported():
    failures = asyncio.Queue()
    async with serving(echo, on_failure=failures.put_nowait) as (server, channel):
        server._server._request_registered_call = lambda _: 1 / 0
        assert await asyncio.to_thread(channel.unary_unary(PAY), b"last") == b"last"
        assert isinstance(await failures.get(), ZeroDivisionError)


@pytest.mark.parametrize("path", [b"/a.Service/Other", b"/a.Service/\xff"])
async def test_an_unknown_method_is_refused_and_the_server_continues(path):
    async with serving(echo) as (_, channel):
        assert await asyncio.to_thread(channel.unary_unary(path).future(b"").code) is grpc.StatusCode.UNIMPLEMENTED
        assert await asyncio.to_thread(channel.unary_unary(PAY), b"next") == b"next"


def test_all_of_grpcs_signals_are_read_before_its_events():
    readers = []

    class Loop(ServingLoop):
        def add_reader(self, _, callback):
            readers.append(callback)

    async def has_unread_signals():
        loop, (signals, thread), unread = asyncio.get_running_loop(), socket.socketpair(), asyncio.Queue()

        def handle_events():
            unread.put_nowait(bool(select.select([signals], [], [], 0)[0]))

        async with grpc.aio.insecure_channel("127.0.0.1:1"):  # It never connects, but binds gRPC to this loop.
            handle_events.func = readers[0].func  # The loop recognises gRPC's reader by this.
        with signals, thread:
            thread.send(bytes(300))
            ServingLoop.add_reader(loop, signals, handle_events)
            has_unread = await unread.get()
            loop.remove_reader(signals)
        return has_unread

    assert not uvloop.run(has_unread_signals(), loop_factory=Loop)
