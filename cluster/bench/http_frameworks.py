"""`python -m cluster.bench.http_frameworks`: what a request costs in each ASGI framework, among a hundred routes.

Each application is called directly, because the server's share is the same for all (`http_servers.py` compares
servers). The endpoint reads a path parameter, a header and the body, and answers 202. A framework that is not
installed is left out.
"""

import asyncio
import importlib
import importlib.metadata
import importlib.util
import statistics
import time
from collections.abc import Callable
from typing import Any

import click

PATHS = [f"/v1.2/mm/resource{number}/{{name}}/payments" for number in range(100)]
BODY = b'{"amount": "150.00", "currency": "KES"}'
JSON = "application/json"


def _falcon() -> Any:
    class Resource:
        async def on_post(self, request: Any, response: Any, name: str) -> None:
            request.get_header("authorization")
            response.status, response.data = 202, await request.stream.read()

    app = importlib.import_module("falcon.asgi").App()
    for path in PATHS:
        app.add_route(path, Resource())
    return app


def _starlette_endpoint() -> Any:
    from starlette.requests import Request
    from starlette.responses import Response

    async def endpoint(request: Request) -> Response:
        request.headers.get("authorization")
        return Response(await request.body(), 202, media_type=JSON)

    return endpoint


def _starlette() -> Any:
    app = importlib.import_module("starlette.applications").Starlette()
    for path in PATHS:
        app.add_route(path, _starlette_endpoint(), methods=["POST"])
    return app


def _fastapi() -> Any:
    app = importlib.import_module("fastapi").FastAPI()
    for path in PATHS:
        app.post(path)(_starlette_endpoint())
    return app


def _litestar() -> Any:
    litestar = importlib.import_module("litestar")

    async def endpoint(request: Any) -> Any:
        request.headers.get("authorization")
        return litestar.Response(await request.body(), status_code=202, media_type=JSON)

    return litestar.Litestar([litestar.post([path.replace("{name}", "{name:str}") for path in PATHS])(endpoint)])


FRAMEWORKS: dict[str, Callable[[], Any]] = {
    "falcon": _falcon,
    "starlette": _starlette,
    "litestar": _litestar,
    "fastapi": _fastapi,
}


async def cost_us(app: Any, rounds: int) -> float:
    """The CPU of one request, with every route called `rounds` times. Raises RuntimeError for a wrong answer."""

    async def receive() -> dict[str, Any]:
        return {"type": "http.request", "body": BODY, "more_body": False}

    async def send(message: dict[str, Any]) -> None:
        if message.get("status", 202) != 202 or message.get("body", BODY) != BODY:
            raise RuntimeError(f"a wrong answer: {message}")

    headers = [(b"host", b"edge"), (b"authorization", b"Bearer x"), (b"content-length", b"%d" % len(BODY))]
    scope = {"type": "http", "asgi": {"version": "3.0", "spec_version": "2.3"}, "http_version": "1.1"}
    scope |= {"method": "POST", "scheme": "http", "root_path": ""}
    paths = [path.format(name="shop") for path in PATHS] * rounds
    started_s = time.process_time()
    for path in paths:
        await app({**scope, "path": path, "query_string": b"", "headers": headers}, receive, send)
    return (time.process_time() - started_s) / len(paths) * 1e6


@click.command()
@click.option("--rounds", type=click.IntRange(1, 10_000), default=30, show_default=True, help="Over all routes.")
@click.option("--repeats", type=click.IntRange(1, 50), default=5, show_default=True)
def main(*, rounds: int, repeats: int) -> None:
    """The cost of a request in each installed ASGI framework."""
    for name, make in FRAMEWORKS.items():
        if importlib.util.find_spec(name) is None:
            click.echo(f"{name:10} is not installed")
            continue
        app = make()
        asyncio.run(cost_us(app, 1))
        costs_us = [asyncio.run(cost_us(app, rounds)) for _ in range(repeats)]
        spread = f"{min(costs_us):.1f}..{max(costs_us):.1f}"
        version = importlib.metadata.version(name)
        click.echo(f"{name:10} {version:8} {statistics.median(costs_us):6.1f} us CPU a request ({spread})")


if __name__ == "__main__":
    main()
