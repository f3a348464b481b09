"""Gives the demo a lender, overdraft terms and a limit for each customer."""

from __future__ import annotations

from kibubu.config.v1 import config_pb2
from kibubu.overdraft.v1 import overdraft_pb2

from cluster.setup.demo import CUSTOMERS
from cluster.setup.first_accounts import FirstAccount, SeedError, create_accounts
from cluster.setup.system_accounts import TIERS_FILE
from kibubu_admin.calls import Caller, ask_leader
from kibubu_admin.ids import fixed_id
from kibubu_admin.layout import CURRENCY
from kibubu_admin.vocabulary import COMMAND_EXISTS, COMMAND_OK, AccountKind

TERMS_FILE = TIERS_FILE.with_name("overdraft.toml")
LENDER = FirstAccount("Kibubu Credit", "paybill", "777770", AccountKind.PAYBILL, opening_minor=50_000_000)
LIMIT_MINOR = 500_000


def seed(caller: Caller) -> None:
    """Set up the demo's overdraft, unless the ledger has terms. The newest ledger rules must be active.

    Raises SeedError.
    """
    if ask_leader(caller, config_pb2.ListDocumentsRequest(kind="overdraft", page_size=1)).documents:
        return
    create_accounts(caller, [LENDER])
    request = config_pb2.PutDocumentRequest(
        request_id=fixed_id("overdraft"), kind="overdraft", body=TERMS_FILE.read_bytes(), author="demo",
        replaces_version=0,
    )  # fmt: skip
    answer = ask_leader(caller, request)
    if answer.proposal_id:  # The operator has switched maker-checker on since the demo was created.
        return
    if answer.status not in (COMMAND_OK, COMMAND_EXISTS):
        raise SeedError(f"overdraft terms: {answer.status_name}")
    for customer in CUSTOMERS:  # One call for each, because a customer whose account was closed is refused.
        limit = overdraft_pb2.Limit(msisdn=customer.value, limit_minor=LIMIT_MINOR)
        ask_leader(caller, overdraft_pb2.SetOverdraftLimitsRequest(currency=CURRENCY, limits=[limit]))
