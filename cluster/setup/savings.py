"""Opens the system accounts of savings."""

from __future__ import annotations

from cluster.setup.first_accounts import FirstAccount
from cluster.setup.partners import open_accounts, open_or_propose
from kibubu_client.currencies import CURRENCIES
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.vocabulary import SAVINGS_BANK, WITHHOLDING_TAX, AccountKind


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
