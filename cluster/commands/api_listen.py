"""`kibubu api listen`: receives callbacks on this machine, checks their signatures and shows them."""

from __future__ import annotations

import base64
import contextlib
import hmac
import json
import time
from collections.abc import Callable, Sequence
from email.message import Message
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer

import click
from kibubu.business.v1 import callbacks_pb2, callbacks_pb2_grpc

from cluster.calls import Caller
from cluster.commands.person import AS, caller_as
from cluster.layout import LOOPBACK, Layout, existing_layout
from cluster.setup import demo, sandbox

BODY_BYTES_MAX = 1 << 20
CLOCK_SKEW_S_MAX = 300
_ACCEPTED = b'{"ResultCode": "0", "ResultDesc": "Accepted"}'  # which also says yes to a validation


def line_to_paste(layout: Layout) -> str:
    """Asks the demo's first customer for KES 150, and shows the callback."""
    push = {
        "BusinessShortCode": sandbox.PAYBILL, "Amount": 150, "PhoneNumber": demo.CUSTOMERS[0].value,
        "AccountReference": "order-1", "CallBackURL": f"http://{LOOPBACK}:{layout.listener_port}/paid",
    }  # fmt: skip
    return (
        f"curl -sS http://{layout.api_edge_address}/mpesa/stkpush/v1/processrequest -H 'X-API-Key: {sandbox.SECRET}' "
        f"-H \"Idempotency-Key: $(date +%s)\" -w '\\n' -d '{json.dumps(push)}' && .venv/bin/kibubu api listen --once"
    )


@click.command()
@click.option("--port", type=click.IntRange(1, 65_535), help="Of 127.0.0.1; 7185 with the usual ports.")
@click.option("--business", default=sandbox.BUSINESS, show_default=True, help="Whose secrets sign them.")
@click.option("--once", is_flag=True, help="End after the first callback whose signature is right.")
@AS
def listen(port: int | None, business: str, person: str, *, once: bool) -> None:
    """Receive callbacks on this machine, check their signatures and show them."""
    with caller_as(person) as caller:
        port, read_secrets = port or existing_layout().listener_port, partial(_signing_secrets, caller, business)
        try:
            listener = Listener(port, read_secrets)
        except OSError as error:
            raise click.ClickException(f"--port: cannot listen on {port}: {error.strerror}") from error
        with listener, contextlib.suppress(KeyboardInterrupt):
            read_secrets()
            click.echo(f"waiting for callbacks at http://{LOOPBACK}:{port}/")
            while not (once and listener.verified):
                listener.handle_request()


def _signing_secrets(caller: Caller, business: str) -> list[str]:
    request = callbacks_pb2.GetSigningSecretsRequest(business=business)
    answer = caller.leader(lambda c: callbacks_pb2_grpc.CallbacksServiceStub(c).GetSigningSecrets, request)
    if answer.HasField("refusal"):
        raise click.ClickException(answer.refusal.sentence)
    return [one.secret for one in answer.secrets]


class Listener(HTTPServer):
    def __init__(self, port: int, read_secrets: Callable[[], Sequence[str]]) -> None:
        super().__init__((LOOPBACK, port), _Handler)
        self.read_secrets = read_secrets  # for each callback anew, since they may be changed meanwhile
        self.verified = 0


class _Handler(BaseHTTPRequestHandler):
    server: Listener
    timeout = 5

    def do_POST(self) -> None:
        body = self.rfile.read(min(_number(self.headers, "content-length"), BODY_BYTES_MAX))
        if not _is_signed(self.headers, body, self.server.read_secrets()):
            click.echo(f"{self.command} {self.path!a}: refused, its signature is wrong or too old")
            self.send_error(401)
            return
        self.server.verified += 1
        click.echo(f"{self.command} {self.path}: signature verified, {self.headers['webhook-id']}")
        click.echo(body.decode(errors="replace"))
        self.send_response(200)
        self.send_header("content-length", str(len(_ACCEPTED)))
        self.end_headers()
        self.wfile.write(_ACCEPTED)

    do_PUT = do_POST  # noqa: N815

    def log_message(self, *_: object, **__: object) -> None:
        """Each callback has its own line already."""


def _number(headers: Message, name: str) -> int:
    text = str(headers.get(name, ""))[:20]
    return int(text) if text.isdecimal() else 0


def _is_signed(headers: Message, body: bytes, secrets: Sequence[str]) -> bool:
    time_s = _number(headers, "webhook-timestamp")
    content = f"{headers['webhook-id']}.{time_s}.".encode() + body
    keys = [base64.b64decode(secret.removeprefix("whsec_")) for secret in secrets]
    return abs(time.time() - time_s) <= CLOCK_SKEW_S_MAX and any(
        hmac.compare_digest(signature, b"v1," + base64.b64encode(hmac.digest(key, content, "sha256")))
        for signature in str(headers["webhook-signature"]).encode().split()
        for key in keys
    )
