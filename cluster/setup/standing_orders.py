"""Gives the demo its sample terms of standing orders."""

from __future__ import annotations

from kibubu.config.v1 import config_pb2

from cluster.setup.first_accounts import SeedError
from cluster.setup.system_accounts import TIERS_FILE
from kibubu_admin.calls import Caller, ask_leader
from kibubu_admin.ids import fixed_id
from kibubu_admin.vocabulary import COMMAND_EXISTS, COMMAND_OK, COMMAND_WAITS
from kibubu_client.errors import InvalidRequestError

KIND = "standing_orders"
TERMS_FILE = TIERS_FILE.with_name(f"{KIND}.toml")


def seed(caller: Caller) -> None:
    """Offer standing orders in a demo that has no terms yet. Raises SeedError."""
    if ask_leader(caller, config_pb2.ListDocumentsRequest(kind=KIND, page_size=1)).documents:
        return
    request = config_pb2.PutDocumentRequest(
        request_id=fixed_id(KIND), kind=KIND, body=TERMS_FILE.read_bytes(), author="demo", replaces_version=0
    )
    try:
        answer = ask_leader(caller, request)
    except InvalidRequestError as error:
        raise SeedError(f"standing orders: {error}") from error
    if answer.status not in (COMMAND_OK, COMMAND_EXISTS, COMMAND_WAITS):
        raise SeedError(f"standing orders: {answer.status_name}")
