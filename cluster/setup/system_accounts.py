"""Creates the platform's own accounts: issued e-money, fees, excise duty, liquidity and the like."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from kibubu.config.v1 import config_pb2, config_pb2_grpc

from cluster.setup.first_accounts import ISSUANCE, LEDGER_UGX, FirstAccount, create_accounts, look_up
from kibubu_admin.calls import Caller
from kibubu_admin.ids import fixed_id
from kibubu_admin.layout import CURRENCY
from kibubu_admin.vocabulary import AccountKind
from kibubu_client.currencies import CURRENCIES

TIERS_FILE = Path(__file__).resolve().parents[1] / "samples" / "tiers.toml"
SYSTEM_ACCOUNTS = (
    FirstAccount("E-money issued", "system", ISSUANCE, AccountKind.ISSUANCE, flags=0),
    FirstAccount("Fees", "system", "KES/fees", AccountKind.FEE_REVENUE),
    FirstAccount("Excise duty", "system", "KES/excise", AccountKind.EXCISE_DUTY),
    FirstAccount("Airtime", "system", "KES/airtime", AccountKind.AIRTIME),
    FirstAccount("Commissions paid", "system", "KES/commissions", AccountKind.OTHER, flags=0),
    FirstAccount("Vouchers", "system", "KES/vouchers", AccountKind.SUSPENSE),
)
# For remittances to Uganda.
LIQUIDITY = (
    FirstAccount("Liquidity", "system", "KES/liquidity", AccountKind.LIQUIDITY),
    FirstAccount("E-money issued", "system", "UGX/issuance", AccountKind.ISSUANCE, flags=0, ledger=LEDGER_UGX),
    FirstAccount("Liquidity", "system", "UGX/liquidity", AccountKind.LIQUIDITY, ledger=LEDGER_UGX),
)


def are_there(caller: Caller, currency: str = CURRENCY) -> bool:
    """Return whether the system accounts exist. They do not in a new ledger."""
    return look_up(caller, [("system", f"{currency}/issuance")], CURRENCIES[currency].number)[0].account_number != 0


def seed(caller: Caller) -> None:
    """Create the sample tiers and the system accounts, without customers or money."""
    put_tiers(caller)
    create_accounts(caller, [*SYSTEM_ACCOUNTS, *LIQUIDITY])


def seed_currency(caller: Caller, currency: str) -> None:
    """Create the system accounts in any currency, without sample data."""
    accounts = [
        replace(one, value=one.value.replace(CURRENCY, currency), ledger=CURRENCIES[currency].number)
        for one in (*SYSTEM_ACCOUNTS, LIQUIDITY[0])
    ]
    create_accounts(caller, accounts)


def put_tiers(caller: Caller) -> None:
    """Store the sample KYC tiers, unless the ledger already has tiers, with which the sample might conflict."""
    wanted = config_pb2.ListDocumentsRequest(kind="tiers", page_size=1)
    if caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).ListDocuments, wanted).documents:
        return
    put = config_pb2.PutDocumentRequest(
        request_id=fixed_id("tiers"), kind="tiers", body=TIERS_FILE.read_bytes(), author="kibubu up", replaces_version=0
    )
    caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).PutDocument, put)
