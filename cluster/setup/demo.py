"""Creates the demo's customers, agents and merchants. All IDs are fixed, so seeding twice changes nothing."""

from __future__ import annotations

from dataclasses import replace

from kibubu.config.v1 import config_pb2, config_pb2_grpc

from cluster.setup.first_accounts import ISSUANCE as ISSUANCE
from cluster.setup.first_accounts import LEDGER_UGX as LEDGER_UGX
from cluster.setup.first_accounts import FirstAccount, look_up
from cluster.setup.first_accounts import SeedError as SeedError
from cluster.setup.first_accounts import create_accounts as create_accounts
from cluster.setup.system_accounts import LIQUIDITY, SYSTEM_ACCOUNTS, put_tiers
from cluster.setup.system_accounts import TIERS_FILE as TIERS_FILE
from kibubu_admin.calls import Caller
from kibubu_admin.ids import fixed_id
from kibubu_admin.vocabulary import COMMAND_DOCUMENT_VERSION_DIFFERS, COMMAND_EXISTS, COMMAND_OK, AccountKind
from kibubu_client.errors import KibubuError, NotAppliedError, UnknownOutcomeError

DEMO_PIN = "2468"
OPENING_MINOR = 1_000_000  # KES 10,000.00
FLOAT_MINOR = 10_000_000
LIQUIDITY_UGX_MINOR = 50_000_000
TIER_OF_KENYA = 1
CUSTOMERS_FILE = TIERS_FILE.with_name("customers.toml")
DemoAccount = FirstAccount

# Accounts for remittances to Uganda. Its shilling has no cents, so the minor unit is one shilling.
ABROAD = (
    *LIQUIDITY[:-1],
    replace(LIQUIDITY[-1], opening_minor=LIQUIDITY_UGX_MINOR),
    DemoAccount("Nakato", "msisdn", "256772000001", AccountKind.CUSTOMER, pin=DEMO_PIN, ledger=LEDGER_UGX),
)
RATE = ("KES/UGX", b'# A sample rate: Ugandan shillings for one Kenyan one.\nrate = "28.45"\nvalid_s = 300\n')
CUSTOMERS = tuple(
    DemoAccount(
        name, "msisdn", msisdn, AccountKind.CUSTOMER, pin=DEMO_PIN, opening_minor=OPENING_MINOR, tier=TIER_OF_KENYA
    )
    for name, msisdn in (("Wanjiku", "254712000001"), ("Otieno", "254712000002"), ("Achieng", "254712000003"))
)
MERCHANTS = (
    DemoAccount("Mama Mboga", "till", "123456", AccountKind.TILL, pin=DEMO_PIN, phone="254712000201"),
    DemoAccount("Kibubu Power", "paybill", "888880", AccountKind.PAYBILL, pin=DEMO_PIN, phone="254712000202"),
)
AGENTS = tuple(
    DemoAccount(
        name,
        "agent",
        number,
        AccountKind.AGENT,
        pin=DEMO_PIN,
        opening_minor=FLOAT_MINOR,
        phone=f"2547120001{number[-2:]}",
    )
    for name, number in (("Duka la Juma", "20001"), ("Kioski cha Amina", "20002"))
)


def is_there(caller: Caller) -> bool:
    """Return whether the demo customers exist. Names are compared too, because a real customer may have the number."""
    found = look_up(caller, [(one.key, one.value) for one in CUSTOMERS])
    return [account.name for account in found] == [one.name for one in CUSTOMERS]


def seed(caller: Caller) -> None:
    put_tiers(caller)
    create_accounts(caller, [*SYSTEM_ACCOUNTS, *CUSTOMERS, *MERCHANTS, *AGENTS])
    create_accounts(caller, [*ABROAD])
    _put_rate(caller, *RATE)
    _offer_registration(caller)


def _offer_registration(caller: Caller) -> None:
    """Store the sample `customers` document, unless the ledger already has one."""
    request = config_pb2.PutDocumentRequest(
        request_id=fixed_id("customers"), kind="customers", body=CUSTOMERS_FILE.read_bytes(), author="demo",
        replaces_version=0,
    )  # fmt: skip
    try:
        caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).PutDocument, request)
    except (NotAppliedError, UnknownOutcomeError):
        raise
    except KibubuError:
        return  # A demo created by an older release lacks the lowest tier, and stays unchanged.


def _put_rate(caller: Caller, pair: str, body: bytes) -> None:
    """Store the sample exchange rate, unless the ledger already has one for this pair."""
    request = config_pb2.PutDocumentRequest(
        request_id=fixed_id(f"rate {pair}"), kind="rates", key=pair, body=body, author="demo", replaces_version=0
    )
    answer = caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).PutDocument, request)
    if answer.status not in (COMMAND_OK, COMMAND_EXISTS, COMMAND_DOCUMENT_VERSION_DIFFERS):
        raise SeedError(f"rate {pair}: {answer.status_name}")
