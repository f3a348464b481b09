"""Gives the demo sample settings for QR payments."""

from __future__ import annotations

from kibubu.config.v1 import config_pb2

from cluster.setup.config_files import SERVICE_CODE
from cluster.setup.first_accounts import SeedError
from kibubu_admin.calls import Caller, ask_leader
from kibubu_admin.ids import fixed_id
from kibubu_admin.vocabulary import COMMAND_EXISTS, COMMAND_OK

SAMPLE = f"""currency = "KES"
effective = 2024-01-01T00:00:00+03:00
scheme = "ke.go.qr"
operator_id = "demo.kibubu.example"
country = "KE"
city = "Nairobi"
ussd_code = "{SERVICE_CODE}"
""".encode()


def seed(caller: Caller) -> None:
    """Store the sample, unless the ledger has a `qr` document. Raises SeedError."""
    if ask_leader(caller, config_pb2.ListDocumentsRequest(kind="qr", page_size=1)).documents:
        return
    request = config_pb2.PutDocumentRequest(
        request_id=fixed_id("qr"), kind="qr", body=SAMPLE, author="demo", replaces_version=0
    )
    answer = ask_leader(caller, request)
    if answer.status not in (COMMAND_OK, COMMAND_EXISTS):
        raise SeedError(f"QR codes: {answer.status_name}")
