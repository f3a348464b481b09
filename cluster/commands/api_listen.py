"""`kibubu api listen`: receives callbacks on this machine, checks their signatures and shows them."""

from __future__ import annotations

import contextlib
import json
from functools import partial
from typing import TYPE_CHECKING

import click

from cluster import output
from cluster.commands.shared_options import AS, caller_as
from cluster.environment import existing_layout
from kibubu_shared.admin import progress
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.layout import LOOPBACK, Layout
from kibubu_shared.admin.vocabulary import SANDBOX_BUSINESS

if TYPE_CHECKING:
    from kibubu_shared.admin.calls import Caller


def line_to_paste(layout: Layout) -> str:
    """Return a shell command that asks the first demo customer for a small amount and then shows the callback."""
    from cluster.setup import demo, sandbox
    from cluster.setup.localising import local_phone, local_units

    push = {
        "BusinessShortCode": sandbox.PAYBILL, "Amount": local_units(150),
        "PhoneNumber": local_phone(demo.CUSTOMERS[0].value),
        "AccountReference": "order-1", "CallBackURL": f"http://{LOOPBACK}:{layout.listener_port}/paid",
    }  # fmt: skip
    return (
        f"curl -sS http://{layout.api_edge_address}/mpesa/stkpush/v1/processrequest -H 'X-API-Key: {sandbox.SECRET}' "
        f"-H \"Idempotency-Key: $(date +%s)\" -w '\\n' -d '{json.dumps(push)}' && {command_name()} api listen --once"
    )


@click.command(short_help="Receive callbacks here and check their signatures.")
@click.option(
    "--port", type=click.IntRange(1, 65_535), help="The port on 127.0.0.1 to listen on; 7185 with the default ports."
)
@click.option(
    "--business", default=SANDBOX_BUSINESS, show_default=True, help="The business whose secrets sign the callbacks."
)
@click.option("--once", is_flag=True, help="Exit after the first callback with a valid signature.")
@AS
def listen(port: int | None, business: str, person: str, *, once: bool) -> None:
    """Receive callbacks on this machine, check their signatures and show them."""
    from cluster.operations.callback_listener import Listener

    output.begin_stream()
    with caller_as(person) as caller:
        port, read_secrets = port or existing_layout().listener_port, partial(_signing_secrets, caller, business)
        try:
            listener = Listener(port, read_secrets)
        except OSError as error:
            raise click.ClickException(f"--port: cannot listen on {port}: {error.strerror}") from error
        with listener, contextlib.suppress(KeyboardInterrupt):
            read_secrets()
            click.echo(f"waiting for callbacks at http://{LOOPBACK}:{port}/")
            with progress.paused():
                while not (once and listener.verified):
                    listener.handle_request()


def _signing_secrets(caller: Caller, business: str) -> list[str]:
    from kibubu.business.v1 import callbacks_pb2, callbacks_pb2_grpc

    request = callbacks_pb2.GetSigningSecretsRequest(business=business)
    answer = caller.leader(lambda c: callbacks_pb2_grpc.CallbacksServiceStub(c).GetSigningSecrets, request)
    if answer.HasField("refusal"):
        raise click.ClickException(answer.refusal.sentence)
    return [one.secret for one in answer.secrets]
