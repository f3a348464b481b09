"""Opens the system accounts of savings, and gives the demo its sample terms."""

from __future__ import annotations

from kibubu.config.v1 import config_pb2

from cluster.setup.first_accounts import FirstAccount, SeedError
from cluster.setup.partners import open_accounts, open_or_propose
from cluster.setup.system_accounts import TIERS_FILE
from kibubu_admin.calls import Caller, ask_leader
from kibubu_admin.ids import fixed_id
from kibubu_admin.layout import CURRENCY
from kibubu_admin.vocabulary import COMMAND_EXISTS, COMMAND_OK, SAVINGS_BANK, WITHHOLDING_TAX, AccountKind
from kibubu_client.currencies import CURRENCIES
from kibubu_client.errors import InvalidRequestError

TERMS_FILE = TIERS_FILE.with_name("savings.toml")


def open_system_accounts(caller: Caller, currency: str) -> tuple[dict[str, int], str]:
    """Open the partner bank's account, which interest debits without limit, and the account for withholding tax.

    Return their numbers by handle, and the proposal's ID if the bank's overdraft needs a second approver.
    """
    ledger = CURRENCIES[currency].number
    bank = FirstAccount(
        "Savings bank", "system", f"{currency}/{SAVINGS_BANK}", AccountKind.SAVINGS, flags=0, ledger=ledger
    )
    tax = FirstAccount("Withholding tax", "system", f"{currency}/{WITHHOLDING_TAX}", AccountKind.OTHER, ledger=ledger)
    number, proposal_id = open_or_propose(caller, bank)
    return {bank.value: number} | open_accounts(caller, [tax]), proposal_id


def seed(caller: Caller) -> None:
    """Offer savings in a demo that has no terms yet. Call it once the demo has its routes. Raises SeedError."""
    if ask_leader(caller, config_pb2.ListDocumentsRequest(kind="savings", page_size=1)).documents:
        return
    open_system_accounts(caller, CURRENCY)
    request = config_pb2.PutDocumentRequest(
        request_id=fixed_id("savings"), kind="savings", body=TERMS_FILE.read_bytes(), author="demo", replaces_version=0
    )
    try:
        answer = ask_leader(caller, request)
    except InvalidRequestError as error:
        raise SeedError(f"savings: {error}") from error
    if answer.status not in (COMMAND_OK, COMMAND_EXISTS):
        raise SeedError(f"savings: {answer.status_name}")
