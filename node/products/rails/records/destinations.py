"""Where an outgoing payment goes: its stored destination, the signed quote, and a business's own bank account."""

from __future__ import annotations

import hmac
import re
from itertools import cycle

import msgspec
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec import Struct
from msgspec.structs import replace

from kibubu_client.currencies import BY_NUMBER
from node.ledger.columns import Column
from node.products.rails.terms import BUSINESS_KINDS, TO_INSTITUTIONS, Bank, Institution, plan_now
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.summaries import Summary, account_text
from node.service.payments.history import id_of
from node.service.payments.parties import OutsideParty
from node.service.payments.view import LedgerView
from node.service.records.codecs import ID_KEY, NUMBER_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore, StoredPayment
from node.storage.books.personal_data import Fields

HOLDER_LENGTH_MAX = 60
QUOTE_VALID_S = 600
_ACCOUNT = re.compile(r"[0-9A-Z]{1,34}", re.ASCII)  # An IBAN has up to 34 characters.
_SEAL_BYTES, _SEALED_BYTES_MAX = 16, 512


class Destination(JsonRecord, frozen=True, kw_only=True):
    """Written with the reservation. It copies the institution's details, which the operator may change later."""

    institution: str = ""
    institution_name: str = ""
    code: str = ""
    account: str = ""
    name: str = ""
    receive_minor: int = 0  # 0 if no quote promised an amount
    receive_currency: str = ""
    note: str = ""
    payer_account: int = 0  # its key encrypts `name`, because customers often pay their own accounts elsewhere

    @property
    def party(self) -> OutsideParty:
        return OutsideParty(
            self.name, self.account, self.institution, self.institution_name, self.note, self.receive_minor,
            self.receive_currency if self.receive_minor else "",
        )  # fmt: skip


def _personal(fields: Fields, _: str, destination: Destination) -> Destination:
    return replace(destination, name=fields.of_account(destination.payer_account, destination.name))


# By the payment's stored ID.
DESTINATION = RecordType(
    "outgoing-destination", ID_KEY, versioned_json(Destination), personal=_personal, is_finished=always
)


def party_of(store: LedgerStore, stored: StoredPayment) -> OutsideParty | None:
    destination = DESTINATION.read(store, id_of(stored))
    return destination.party if destination is not None else None


def whole_account(store: LedgerStore, stored: StoredPayment) -> str:
    """Return the destination's account number, of which the payment's record holds only the beginning."""
    is_outgoing = int(stored.record["kind"]) in TO_INSTITUTIONS
    return DESTINATION.read_or_empty(store, id_of(stored)).account if is_outgoing else ""


def account_number(typed: str, institution: Institution) -> str:
    """Return a meter or bank account number without blanks and hyphens, or "" if it cannot be one."""
    number = re.sub(r"[\s-]", "", typed[:100])
    if not number.isascii() or not _ACCOUNT.fullmatch(number := number.upper()):
        return ""
    nuban_code = institution.nuban_code if isinstance(institution, Bank) else ""
    return "" if nuban_code and not is_nuban(number, nuban_code) else number


def is_nuban(number: str, institution_code: str) -> bool:
    """Return whether a Nigerian account number has the right check digit.

    The Central Bank of Nigeria pads a bank's code of three digits with zeros, and another institution's five with a 9.
    """
    if len(number) != 10 or not number.isdecimal():
        return False
    code = institution_code.rjust(6, "9" if len(institution_code) == 5 else "0")
    total = sum(int(digit) * weight for digit, weight in zip(code + number[:9], cycle((3, 7, 3))))
    return -total % 10 == int(number[9])


class PartnerQuote(Struct, frozen=True, array_like=True):
    """What a partner answered to a look-up. The payer's edge carries it, signed, from the quote to the payment."""

    name: str
    receive_minor: int
    code: str
    expire_time_ns: int

    def sealed(self, key: bytes, subject: bytes) -> bytes:
        """`subject` describes the payment, so that the quote is valid for no other."""
        packed = msgspec.msgpack.encode(self)
        return _seal(key, subject, packed) + packed


def verified_quote(keys: tuple[bytes, ...], subject: bytes, sealed: bytes) -> PartnerQuote | None:
    seal, packed = sealed[:_SEAL_BYTES], sealed[_SEAL_BYTES:_SEALED_BYTES_MAX]
    if not any(hmac.compare_digest(seal, _seal(key, subject, packed)) for key in keys):
        return None
    return msgspec.msgpack.decode(packed, type=PartnerQuote)


def _seal(key: bytes, subject: bytes, packed: bytes) -> bytes:
    return hmac.digest(key, b"partner-quote" + msgspec.msgpack.encode((subject, packed)), "sha256")[:_SEAL_BYTES]


class BankAccount(JsonRecord, frozen=True, kw_only=True):
    """The registered bank account of a business or an agent, to which it can settle its balance.

    Whoever changes this account decides where the balance goes, so every change needs a second approver.
    """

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
    plan = plan_now(view, currency.letters) if currency is not None else None
    return plan.banks.get(institution) if plan is not None else None


def registered_bank_account(view: LedgerView, account: int) -> pb.BankAccount | None:
    own = BANK_ACCOUNT.read(view.store, account) if _is_business(view, account) else None
    if own is None or not own.account:
        return None
    bank = _bank(view, account, own.institution)
    return pb.BankAccount(
        institution=own.institution, account=own.account, name=own.name, institution_name=bank.name if bank else ""
    )


def registering_bank_account(view: LedgerView, request: pb.ProposeBankAccountRequest, maker: str) -> raft_pb2.Command:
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


def _summarise_registration(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    put = proposed.commands[0].put_document
    account, new = int(put.key), BANK_ACCOUNT.decode(put.body)
    what = f"{account_text(store, account)}: {'settle to ' + str(new) if new.account else 'remove the bank account'}"
    return Summary(what, f"{BANK_ACCOUNT.read_or_empty(store, account)}\n", f"{new}\n")


BANK_ACCOUNT_REGISTRATION = ProposalPolicy("bank-account", _summarise_registration, APPROVERS)
