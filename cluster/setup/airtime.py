"""Sets up the demo's airtime: a connector, the simulator of the providers, and the partners' accounts and routes."""

from __future__ import annotations

import json
import time

from kibubu.config.v1 import config_pb2, config_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from cluster.setup.config_files import tls_table, watching_tables
from cluster.setup.first_accounts import ISSUANCE, FirstAccount, SeedError, create_accounts, look_up
from kibubu_admin.access.certificates import ensure_certificates
from kibubu_admin.calls import Caller
from kibubu_admin.ids import fixed_id
from kibubu_admin.layout import CONNECTORS, CURRENCY, PROMETHEUS, SIMULATOR, Layout
from kibubu_admin.vocabulary import CODE_OPERATOR, COMMAND_EXISTS, COMMAND_OK, LEDGER_KES, STATUS_OK, AccountKind
from kibubu_client.currencies import CURRENCIES
from kibubu_client.errors import InvalidRequestError

CONNECTOR_ROLE = "connector"
PARTNERS = ("africastalking", "reloadly")
PREPAID_MINOR = 5_000_000  # KES 50,000.00 with each partner
ROUTES_WAIT_S = 30.0
_SECRET = "simulator"  # The simulator guards nothing, and listens only on loopback.
_ROUTES = b"""# The demo's routes. Both partners are played by the simulator.
currency = "KES"
effective = 2020-01-01T00:00:00+03:00

[partners.africastalking]
review_after_s = 120
balance_low_minor = 500000

[partners.reloadly]
review_after_s = 120
balance_low_minor = 500000

[airtime]
"254" = "africastalking"
"25473" = "reloadly"
"""


def partner_account(name: str, currency: str = CURRENCY) -> FirstAccount:
    """Return a partner's prepaid account. Prepayments debit it, so it has no limit on debits."""
    handle, ledger = f"{currency}/partner-{name}", CURRENCIES[currency].number
    return FirstAccount(f"Airtime: {name}", "system", handle, AccountKind.AIRTIME, flags=0, ledger=ledger)


def certified(layout: Layout) -> list[tuple[str, str]]:
    return [(CONNECTOR_ROLE, CONNECTORS)] if layout.has_simulator else []


def switch_on(layout: Layout) -> None:
    """Make this cluster sell airtime through the simulator, from now on."""
    layout.home.mkdir(parents=True, exist_ok=True, mode=0o700)
    layout.simulator_secret_file.parent.mkdir(exist_ok=True, mode=0o700)
    layout.simulator_secret_file.touch(mode=0o600)


def prepare(layout: Layout) -> None:
    """Write the certificate and the configuration of the connector and the simulator."""
    ensure_certificates(layout.certificates, certified(layout))
    layout.simulator_secret_file.write_text(_SECRET, encoding="utf-8")
    for name, text in ((CONNECTORS, _connector_config(layout)), (SIMULATOR, _simulator_config(layout))):
        layout.config_file(name).write_text(text + watching_tables(layout), encoding="utf-8")
    targets = [{"targets": [layout.metrics_address(CONNECTORS)]}]
    layout.config_file(PROMETHEUS).with_name("connectors.json").write_text(json.dumps(targets), encoding="utf-8")


def _connector_config(layout: Layout) -> str:
    url, secret_file = f"http://{layout.simulator_address}", _secret_file(layout)
    return f"""nodes = {json.dumps(layout.api_addresses)}

[listen]
callbacks = "{layout.connector_address}"
metrics = "{layout.metrics_address(CONNECTORS)}"

{tls_table(layout, CONNECTOR_ROLE, CONNECTORS)}
[partners.africastalking]
kind = "africastalking"
url = "{url}/africastalking"
username = "demo"
api_key_file = {secret_file}
bare_failed_is_final = true

[partners.reloadly]
kind = "reloadly"
url = "{url}/reloadly"
auth_url = "{url}/reloadly-auth"
client_id = "demo"
client_secret_file = {secret_file}
"""


def _simulator_config(layout: Layout) -> str:
    return f"""connector = "{layout.connector_address}"
secret_file = {_secret_file(layout)}

[listen]
http = "{layout.simulator_address}"
metrics = "{layout.metrics_address(SIMULATOR)}"
"""


def _secret_file(layout: Layout) -> str:
    return json.dumps(str(layout.simulator_secret_file), ensure_ascii=False)


def seed(caller: Caller) -> None:
    """Open and prepay the partners' accounts and store the routes, unless the ledger has routes. Raises SeedError."""
    wanted = config_pb2.ListDocumentsRequest(kind="rails", page_size=1)
    if caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).ListDocuments, wanted).documents:
        return
    accounts = create_accounts(caller, [partner_account(name) for name in PARTNERS])
    (issuance,) = look_up(caller, [("system", ISSUANCE)])
    transfers = [
        ledger_pb2.Transfer(
            id=fixed_id(f"prepay {handle}"), debit_account=number, credit_account=issuance.account_number,
            amount_minor=PREPAID_MINOR, ledger=LEDGER_KES, code=CODE_OPERATOR, narrative="prepayment",
        )
        for handle, number in accounts.items()
    ]  # fmt: skip
    request = ledger_pb2.CreateTransfersRequest(transfers=transfers)
    for result in caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).CreateTransfers, request).results:
        if result.status != STATUS_OK:
            raise SeedError(f"prepayment of a partner: {result.status_name}")
    _put_routes(caller)


def _put_routes(caller: Caller) -> None:
    """A new cluster refuses routes until its leader has activated the newest ledger rules, which takes a moment."""
    request = config_pb2.PutDocumentRequest(
        request_id=fixed_id("rails"), kind="rails", body=_ROUTES, author="demo", replaces_version=0
    )
    end_s = time.monotonic() + ROUTES_WAIT_S
    while True:
        try:
            answer = caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).PutDocument, request)
            break
        except InvalidRequestError as error:
            if time.monotonic() > end_s:
                raise SeedError(f"airtime routes: {error}") from error
            time.sleep(0.2)
    if answer.status not in (COMMAND_OK, COMMAND_EXISTS):
        raise SeedError(f"airtime routes: {answer.status_name}")
