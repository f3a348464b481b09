"""`python -m cluster.bench.http_clients`: what a callback costs in each HTTP client, to a receiver that answers in
50 ms. The receiver is a thread of this process, and only the client's thread is counted."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable

import aiohttp
import click
import httpx
import uvloop
from aiohttp import web

from kibubu_admin.layout import LOOPBACK

ANSWER_S = 0.05
BODY = b"x" * 500


async def _answer(request: web.BaseRequest) -> web.Response:
    await request.read()
    await asyncio.sleep(ANSWER_S)
    return web.Response(text="ok")


async def _cost_us(post: Callable[[], Awaitable[object]], connections: int, rounds: int) -> float:
    await asyncio.gather(*(post() for _ in range(connections)))  # opens them
    started_s = time.thread_time()
    for _ in range(rounds):
        await asyncio.gather(*(post() for _ in range(connections)))
    return (time.thread_time() - started_s) / (connections * rounds) * 1e6


async def _costs_us(url: str, connections: int, rounds: int) -> dict[str, float]:
    async def by_aiohttp() -> None:
        async with session.post(url, data=BODY, raise_for_status=True) as response:
            await response.read()

    async def by_httpx() -> None:
        (await client.post(url, content=BODY)).raise_for_status()

    async with (
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session,
        httpx.AsyncClient(limits=httpx.Limits(), timeout=None, trust_env=False) as client,
    ):
        posts = {"aiohttp": by_aiohttp, "httpx": by_httpx}
        return {name: await _cost_us(post, connections, rounds) for name, post in posts.items()}


async def compare(connections: int, rounds: int) -> dict[str, float]:
    runner = web.ServerRunner(web.Server(_answer))
    await runner.setup()
    try:
        await web.TCPSite(runner, LOOPBACK, 0).start()
        url = f"http://{LOOPBACK}:{runner.addresses[0][1]}/"
        return await asyncio.to_thread(uvloop.run, _costs_us(url, connections, rounds))
    finally:
        await runner.cleanup()


@click.command()
@click.option("--connections", type=click.IntRange(1, 200), default=20, show_default=True)
@click.option("--rounds", type=click.IntRange(1, 1_000), default=20, show_default=True)
def main(*, connections: int, rounds: int) -> None:
    """The cost of a callback in each HTTP client."""
    for name, cost_us in asyncio.run(compare(connections, rounds)).items():
        click.echo(f"{name:10} {cost_us:8,.0f} us CPU a request")


if __name__ == "__main__":
    main()
