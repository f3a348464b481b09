"""Opens the accounts of partners and savings, and gives the demo its partners, routes and wallet products."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

import tomli_w
from kibubu.config.v1 import config_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.overdraft.v1 import overdraft_pb2
from kibubu.rails.v1 import rails_pb2

from cluster.setup import sandbox
from cluster.setup.demo import CUSTOMERS, LENDER, MERCHANTS, is_kenya, local_document, local_minor, local_phone
from cluster.setup.initial_data import (
    SAMPLES,
    FirstAccount,
    SeedError,
    create_accounts,
    has_document,
    issuance_account,
    look_up,
    new_account,
    put_first,
)
from kibubu_client.currencies import CURRENCIES
from kibubu_client.errors import InvalidRequestError
from kibubu_client.operator import current_operator
from kibubu_shared.admin.access.certificates import ensure_certificates
from kibubu_shared.admin.calls import Caller, ask_leader, operator_caller
from kibubu_shared.admin.ids import fixed_id, new_id
from kibubu_shared.admin.layout import CURRENCY, OPERATOR, Layout
from kibubu_shared.admin.vocabulary import (
    CODE_OPERATOR,
    COMMAND_DONE,
    COMMAND_WAITS,
    DEBITS_MUST_NOT_EXCEED_CREDITS,
    SAVINGS_BANK,
    STATUS_OK,
    WITHHOLDING_TAX,
    AccountKind,
)

ROUTES_FILE = SAMPLES / "rails.toml"
PREPAID_MINOR = 5_000_000  # KES 50,000.00 with each prepaid partner
_APPROVER = "demo-approver"
QR_SAMPLE = (SAMPLES / "qr.toml").read_bytes()
OVERDRAFT_LIMIT_MINOR = 500_000


def _system_account(name: str, handle: str, kind: AccountKind, currency: str, *, may_owe: bool = False) -> FirstAccount:
    flags = 0 if may_owe else DEBITS_MUST_NOT_EXCEED_CREDITS
    return FirstAccount(name, "system", f"{currency}/{handle}", kind, flags, ledger=CURRENCIES[currency].number)


def airtime_account(name: str, currency: str = CURRENCY) -> FirstAccount:
    """Return an airtime partner's account. Prepayments debit it, so it has no limit on debits."""
    return _system_account(f"Airtime: {name}", f"partner-{name}", AccountKind.AIRTIME, currency, may_owe=True)


def settlement_account(name: str, currency: str = CURRENCY, *, is_prefunded: bool = False) -> FirstAccount:
    """Return the account of a partner for bills, banks or wallets. A prefunded partner can never owe money."""
    handle = f"partner-{name}"
    return _system_account(f"Partner: {name}", handle, AccountKind.LIQUIDITY, currency, may_owe=not is_prefunded)


def suspense_account(currency: str = CURRENCY) -> FirstAccount:
    return _system_account("Suspense", "suspense", AccountKind.SUSPENSE, currency)


def open_accounts(caller: Caller, accounts: list[FirstAccount]) -> dict[str, int]:
    """Open the missing accounts of one currency, and return all numbers by handle. Raises SeedError if one differs."""
    numbers: dict[str, int] = {}
    existing = look_up(caller, [(one.key, one.value) for one in accounts], accounts[0].ledger)
    for wanted, found in zip(accounts, existing, strict=True):
        if found.account_number:
            if (found.kind, found.flags & DEBITS_MUST_NOT_EXCEED_CREDITS) != (wanted.kind, wanted.flags):
                raise SeedError(f"system:{wanted.value} already exists with another kind or prefunding")
            numbers[wanted.value] = found.account_number
    missing = [one for one in accounts if one.value not in numbers]
    return numbers | (create_accounts(caller, missing) if missing else {})


def open_or_propose(caller: Caller, account: FirstAccount) -> tuple[int, str]:
    """Open an account if it is missing. Return its number, and the ID of the proposal that it still needs, if any.

    Under maker-checker, one person cannot open an account that may go below zero. The account is then opened without
    an overdraft, and the overdraft is proposed. A repeat continues from there. Raises SeedError.
    """
    try:
        return open_accounts(caller, [account])[account.value], ""
    except InvalidRequestError as error:
        if "needs a second approver" not in str(error):
            raise
        refusal = None
    except SeedError as error:
        (found,) = look_up(caller, [(account.key, account.value)], account.ledger)
        if account.flags or not found.account_number or found.kind != account.kind:
            raise
        refusal = error
    # This request has an ID of its own, so the ledger refuses it for an account that was opened as prefunded.
    bounded = new_account(replace(account, flags=DEBITS_MUST_NOT_EXCEED_CREDITS))
    bounded.request_id = fixed_id(f"account {account.key}:{account.value} before its overdraft")
    (opened,) = ask_leader(caller, ledger_pb2.CreateAccountsRequest(accounts=[bounded])).results
    if opened.status not in COMMAND_DONE:
        raise refusal or SeedError(f"account {account.key}:{account.value}: {opened.status_name}")
    change = ledger_pb2.FlagChange(remove=DEBITS_MUST_NOT_EXCEED_CREDITS)
    update = ledger_pb2.AccountUpdate(request_id=new_id(), account_number=opened.account_number, change_flags=change)
    (changed,) = ask_leader(caller, ledger_pb2.UpdateAccountsRequest(updates=[update])).results
    if changed.status not in (*COMMAND_DONE, COMMAND_WAITS):
        raise SeedError(f"the overdraft of system:{account.value}: {changed.status_name}")
    return opened.account_number, changed.proposal_id


def seed_partners(layout: Layout, caller: Caller) -> None:
    """Set up the demo's rails, unless the ledger has routes. Raises SeedError."""
    if has_document(caller, "rails"):
        return
    currency = current_operator().currency
    prepaid = [airtime_account(name, currency) for name in ("africastalking", "reloadly")]
    prepaid.append(settlement_account("vtpass", currency))
    settled = [settlement_account(name, currency) for name in ("bank", "switch")]
    numbers = open_accounts(caller, [*prepaid, *settled, suspense_account(currency)])
    issuance = issuance_account(caller, CURRENCIES[currency].number)
    transfers = [
        ledger_pb2.Transfer(
            id=fixed_id(f"prepay {one.value}"), debit_account=numbers[one.value],
            credit_account=issuance, amount_minor=local_minor(PREPAID_MINOR), ledger=one.ledger,
            code=CODE_OPERATOR, narrative="prepayment",
        )
        for one in prepaid
    ]  # fmt: skip
    for result in ask_leader(caller, ledger_pb2.CreateTransfersRequest(transfers=transfers)).results:
        if result.status != STATUS_OK:
            raise SeedError(f"prepayment of a partner: {result.status_name}")
    routes = ROUTES_FILE.read_bytes()
    put_first(caller, "rails", routes if is_kenya() else local_document(routes.partition(b"[wallets.uganda]")[0]))
    for number in (MERCHANTS[0].value, sandbox.TILL):
        (till,) = look_up(caller, [("till", number)])
        if till.account_number:  # A demo may have no sandbox.
            _register_bank_account(layout, caller, till, f"0100{number}")


def _register_bank_account(layout: Layout, caller: Caller, till: ledger_pb2.Account, number: str) -> None:
    """A bank account always needs a second approver, so the demo has an operator for this purpose."""
    account = rails_pb2.BankAccount(institution="bank", account=number, name=till.name)
    request = rails_pb2.ProposeBankAccountRequest(account_number=till.account_number, bank_account=account)
    proposal_id = ask_leader(caller, request).proposal_id
    digest = ask_leader(caller, config_pb2.GetProposalRequest(proposal_id=proposal_id)).proposal.digest
    approval = config_pb2.DecideProposalRequest(proposal_id=proposal_id, digest=digest, approve=True)
    ensure_certificates(layout.certificates, [(OPERATOR, _APPROVER)])
    with operator_caller(layout, _APPROVER) as approver:
        decided = ask_leader(approver, approval).proposal
    if decided.outcome != "ok":
        raise SeedError(f"the till's bank account: {decided.outcome}")


def open_savings_accounts(caller: Caller, currency: str) -> tuple[dict[str, int], str]:
    """Open the partner bank's account, which interest debits without limit, and the account for withholding tax.

    Return their numbers by handle, and the proposal's ID if the bank's overdraft needs a second approver.
    """
    bank = _system_account("Savings bank", SAVINGS_BANK, AccountKind.SAVINGS, currency, may_owe=True)
    tax = _system_account("Withholding tax", WITHHOLDING_TAX, AccountKind.OTHER, currency)
    number, proposal_id = open_or_propose(caller, bank)
    return {bank.value: number} | open_accounts(caller, [tax]), proposal_id


def seed_qr_codes(caller: Caller, poster_keys: Mapping[str, object] | None = None) -> None:
    put_first(caller, "qr", QR_SAMPLE + tomli_w.dumps(poster_keys or {}).encode())


def seed_savings_and_orders(caller: Caller) -> None:
    if not has_document(caller, "savings"):
        open_savings_accounts(caller, current_operator().currency)
    for kind in ("savings", "standing_orders"):
        put_first(caller, kind, (SAMPLES / f"{kind}.toml").read_bytes())


def seed_overdraft(caller: Caller) -> None:
    if not has_document(caller, "overdraft"):
        create_accounts(caller, [LENDER])
        if put_first(caller, "overdraft", (SAMPLES / "overdraft.toml").read_bytes()):
            give_overdraft_limits(caller, OVERDRAFT_LIMIT_MINOR)


def give_overdraft_limits(caller: Caller, limit_max_minor: int) -> None:
    limit_minor, currency = min(local_minor(OVERDRAFT_LIMIT_MINOR), limit_max_minor), current_operator().currency
    for customer in CUSTOMERS:  # One call for each, because a customer whose account was closed is refused.
        limit = overdraft_pb2.Limit(msisdn=local_phone(customer.value), limit_minor=limit_minor)
        ask_leader(caller, overdraft_pb2.SetOverdraftLimitsRequest(currency=currency, limits=[limit]))
