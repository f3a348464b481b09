"""The registered bank account of a business or an agent, to which it can settle its balance.

Whoever changes this account decides where the balance goes, so every change needs a second approver.
"""

from __future__ import annotations

from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb

from kibubu_client.currencies import BY_NUMBER
from node.ledger.columns import Column
from node.products.rails.destinations import HOLDER_LENGTH_MAX, account_number
from node.products.rails.kinds import BUSINESS_KINDS
from node.products.rails.plan import Bank
from node.products.rails.routes import routes_of
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.summaries import Summary, account_text
from node.service.payments.view import LedgerView
from node.service.records.codecs import NUMBER_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore


class BankAccount(JsonRecord, frozen=True, kw_only=True):
    institution: str = ""  # empty after the account was removed
    account: str = ""
    name: str = ""

    def __str__(self) -> str:
        return f"account {self.account} of {self.name} at the bank {self.institution}" if self.account else "none"


BANK_ACCOUNT = RecordType("bank-account", NUMBER_KEY, versioned_json(BankAccount))


def _is_business(view: LedgerView, account: int) -> bool:
    return 0 < account <= view.store.accounts_total and view.parties.kind_of(account) in BUSINESS_KINDS


def _bank(view: LedgerView, account: int, institution: str) -> Bank | None:
    currency = BY_NUMBER.get(int(view.store.columns[account, Column.LEDGER]))
    plan = routes_of(view).in_force(currency.letters, view.time_ns()) if currency is not None else None
    return plan.banks.get(institution) if plan is not None else None


def registered(view: LedgerView, account: int) -> pb.BankAccount | None:
    own = BANK_ACCOUNT.read(view.store, account) if _is_business(view, account) else None
    if own is None or not own.account:
        return None
    bank = _bank(view, account, own.institution)
    return pb.BankAccount(
        institution=own.institution, account=own.account, name=own.name, institution_name=bank.name if bank else ""
    )


def registering(view: LedgerView, request: pb.ProposeBankAccountRequest, maker: str) -> raft_pb2.Command:
    """Return the command that an approval applies. Raises InvalidRequestError."""
    account, given, new = request.account_number, request.bank_account, BankAccount()
    if not _is_business(view, account):
        raise InvalidRequestError("account_number: must be the account of a till, a paybill or an agent")
    if request.HasField("bank_account"):
        if (bank := _bank(view, account, given.institution)) is None:
            raise InvalidRequestError("institution: must be one of the banks in the `rails` document")
        if not (number := account_number(given.account, bank)):
            rule = "10 digits with a correct NUBAN check digit" if bank.nuban_code else "1 to 34 digits or letters"
            raise InvalidRequestError(f"account: must have {rule}")
        if not 0 < len(name := given.name.strip()) <= HOLDER_LENGTH_MAX or not name.isprintable():
            raise InvalidRequestError(f"name: must have 1 to {HOLDER_LENGTH_MAX} printable characters")
        new = BankAccount(institution=given.institution, account=number, name=name)
    return BANK_ACCOUNT.put(account, new, author=maker, replaces_version=BANK_ACCOUNT.version(view.store, account))


def _summarise(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    put = proposed.commands[0].put_document
    account, new = int(put.key), BANK_ACCOUNT.decode(put.body)
    what = f"{account_text(store, account)}: {'settle to ' + str(new) if new.account else 'remove the bank account'}"
    return Summary(what, f"{BANK_ACCOUNT.read_or_empty(store, account)}\n", f"{new}\n")


REGISTRATION = ProposalPolicy("bank-account", _summarise, APPROVERS)
