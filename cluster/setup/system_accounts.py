"""Creates the platform's own accounts: issued e-money, fees, excise duty, liquidity and the like."""

from __future__ import annotations

from dataclasses import replace

from kibubu.ledger.v1 import ledger_pb2

from cluster.setup.first_accounts import ISSUANCE, LEDGER_UGX, FirstAccount, create_accounts, look_up
from cluster.setup.first_documents import SAMPLES, put_first
from kibubu_client.currencies import CURRENCIES, currency_of_ledger
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.layout import CURRENCY
from kibubu_shared.admin.vocabulary import AccountKind

TIERS_FILE = SAMPLES / "tiers.toml"
SYSTEM_ACCOUNTS = (
    FirstAccount("E-money issued", "system", ISSUANCE, AccountKind.ISSUANCE, flags=0),
    FirstAccount("Fees", "system", "KES/fees", AccountKind.FEE_REVENUE),
    FirstAccount("Excise duty", "system", "KES/excise", AccountKind.EXCISE_DUTY),
    FirstAccount("Airtime", "system", "KES/airtime", AccountKind.AIRTIME),
    FirstAccount("Commissions paid", "system", "KES/commissions", AccountKind.OTHER, flags=0),
    FirstAccount("Vouchers", "system", "KES/vouchers", AccountKind.SUSPENSE),
)
# A node opens the accounts of customer protection at their first use, but the operator funds this one beforehand.
REIMBURSEMENTS = "fraud-reimbursements"
# For remittances to Uganda.
LIQUIDITY = (
    FirstAccount("Liquidity", "system", "KES/liquidity", AccountKind.LIQUIDITY),
    FirstAccount("E-money issued", "system", "UGX/issuance", AccountKind.ISSUANCE, flags=0, ledger=LEDGER_UGX),
    FirstAccount("Liquidity", "system", "UGX/liquidity", AccountKind.LIQUIDITY, ledger=LEDGER_UGX),
)


def are_there(caller: Caller, currency: str) -> bool:
    """Return whether the system accounts exist. They do not in a new ledger."""
    return look_up(caller, [("system", f"{currency}/issuance")], CURRENCIES[currency].number)[0].account_number != 0


def seed(caller: Caller) -> None:
    """Create the sample tiers and the system accounts, without customers or money."""
    put_first(caller, "tiers", TIERS_FILE.read_bytes())
    create_accounts(caller, [*SYSTEM_ACCOUNTS, *LIQUIDITY])


def seed_currency(caller: Caller, currency: str) -> None:
    """Create the system accounts in any currency, without sample data."""
    accounts = [
        replace(one, value=one.value.replace(CURRENCY, currency), ledger=CURRENCIES[currency].number)
        for one in (*SYSTEM_ACCOUNTS, LIQUIDITY[0])
    ]
    create_accounts(caller, accounts)


def first_currency(caller: Caller) -> str:
    """Return the currency of the ledger's first account, or "" for a new ledger."""
    (first,) = ask_leader(caller, ledger_pb2.LookupAccountsRequest(account_numbers=[1])).accounts
    return currency_of_ledger(first.ledger).letters if first.ledger else ""
