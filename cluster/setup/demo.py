"""Creates the demo's customers, agents and merchants, with fixed IDs, and adapts them to the operator's country."""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import replace

import phonenumbers

from cluster.setup.initial_data import ISSUANCE as ISSUANCE
from cluster.setup.initial_data import LEDGER_UGX as LEDGER_UGX
from cluster.setup.initial_data import LIQUIDITY, SYSTEM_ACCOUNTS, FirstAccount, look_up, put_first
from cluster.setup.initial_data import TIERS_FILE as TIERS_FILE
from cluster.setup.initial_data import SeedError as SeedError
from cluster.setup.initial_data import create_accounts as create_accounts
from kibubu_client.currencies import CURRENCIES
from kibubu_client.default_amounts import minor_like
from kibubu_client.operator import DEFAULT_OPERATOR as KENYA
from kibubu_client.operator import current_operator
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.vocabulary import AccountKind


def is_kenya() -> bool:
    return (current_operator().country, current_operator().currency) == (KENYA.country, KENYA.currency)


def local_minor(kes_minor: int) -> int:
    return minor_like(kes_minor, CURRENCIES[current_operator().currency])


def local_units(shillings: int) -> int:
    return max(1, local_minor(shillings * 100) // CURRENCIES[current_operator().currency].minor_per_unit)


def local_phone(kenyan: str) -> str:
    """Map a number or a routing prefix into the range of libphonenumber's example mobile number for the country.

    The fifth digit, which distinguishes the demo's networks, and the last three digits are kept.
    """
    example = phonenumbers.example_number_for_type(current_operator().country, phonenumbers.PhoneNumberType.MOBILE)
    if is_kenya() or not kenyan or example is None:
        return kenyan
    stem = phonenumbers.national_significant_number(example)[:-4] if kenyan[3:] else ""
    return f"{example.country_code}{stem}{kenyan[4:5]}{kenyan[9:]}"


def local_account(one: FirstAccount) -> FirstAccount:
    operator = current_operator()
    value = local_phone(one.value) if one.key == "msisdn" else one.value.replace(KENYA.currency, operator.currency)
    return replace(
        one, name=one.name.replace(KENYA.brand, operator.brand), value=value, phone=local_phone(one.phone),
        ledger=CURRENCIES[operator.currency].number, opening_minor=local_minor(one.opening_minor),
    )  # fmt: skip


def local_document(body: bytes) -> bytes:
    text = body.decode().replace('"KES"', f'"{current_operator().currency}"')
    text = re.sub(r'(?<=")254[0-9]*(?=")', lambda found: local_phone(found[0]), text)
    return re.sub(r"(?<=_minor = )[0-9_]+", lambda found: str(local_minor(int(found[0]))), text).encode()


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
_AGENTS = (("Duka la Juma", "20001", "254712000101"), ("Kioski cha Amina", "20002", "254712000102"))
AGENTS = tuple(
    DemoAccount(name, "agent", number, AccountKind.AGENT, pin=DEMO_PIN, opening_minor=FLOAT_MINOR, phone=phone)
    for name, number, phone in _AGENTS
)
LENDER = DemoAccount("Kibubu Credit", "paybill", "777770", AccountKind.PAYBILL, opening_minor=50_000_000)


def is_there(caller: Caller) -> bool:
    """Return whether the demo customers exist. Names are compared too, because a real customer may have the number."""
    found = look_up(caller, [(one.key, local_phone(one.value)) for one in CUSTOMERS])
    return [account.name for account in found] == [one.name for one in CUSTOMERS]


def seed(caller: Caller) -> None:
    """Create the demo that runs without a profile, which also has a corridor to Uganda."""
    put_first(caller, "tiers", TIERS_FILE.read_bytes())
    create_accounts(caller, [*SYSTEM_ACCOUNTS, *CUSTOMERS, *MERCHANTS, *AGENTS])
    create_accounts(caller, [*ABROAD])
    put_first(caller, "rates", RATE[1], key=RATE[0])
    with suppress(SeedError):  # A demo created by an older release lacks the lowest tier, and stays unchanged.
        put_first(caller, "customers", CUSTOMERS_FILE.read_bytes())


def seed_in_country(caller: Caller, tier: int) -> None:
    """Create the accounts in the operator's country. They are not sent again, because the profile may have changed."""
    if not look_up(caller, [(LENDER.key, LENDER.value)])[0].credits_posted_minor:
        customers = [replace(one, tier=tier) for one in CUSTOMERS]
        accounts = (*SYSTEM_ACCOUNTS, *customers, *MERCHANTS, *AGENTS, LIQUIDITY[0], LENDER)
        create_accounts(caller, [local_account(one) for one in accounts])
