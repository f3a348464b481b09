"""Names the counterparties on a statement. It looks them up by account, as a phone number may have a new owner."""

from __future__ import annotations

from typing import NamedTuple

from kibubu_client.currencies import BY_NUMBER
from kibubu_client.phones import masked, national
from node.ledger.columns import AccountKind, Column
from node.ledger.commands import FORMER, PHONE
from node.service.payments.outside import OutsideParty
from node.service.statements.style import StatementStyle
from node.storage.books.ledger_store import LedgerStore

NUMBER_KEYS: dict[int, str] = {
    AccountKind.CUSTOMER: PHONE, AccountKind.AGENT: "agent", AccountKind.TILL: "till", AccountKind.PAYBILL: "paybill",
}  # fmt: skip
"""The handle by which the public knows an account. Accounts of all other kinds are the operator's own."""


class Party(NamedTuple):
    name: str = ""
    number: str = ""
    number_is_former: bool = False


class Names:
    """Formats names and numbers as the owner of the account `reader` may see them."""

    def __init__(self, store: LedgerStore, style: StatementStyle, reader: int) -> None:
        self._store, self._style, self._reader = store, style, reader
        currency = BY_NUMBER.get(int(store.columns[reader, Column.LEDGER]))
        self._currency = currency.letters if currency is not None else ""

    def of_account(self, account: int) -> Party:
        key, profile = NUMBER_KEYS.get(int(self._store.columns[account, Column.KIND])), self._store.profile(account)
        if key is None or profile is None:
            return Party()
        present = [value for name, value in profile.handles if name == key]
        former = [value for name, value in profile.handles if name == FORMER + key]
        number, is_former = (former[-1], True) if former and not present else (next(iter(present), ""), False)
        if key != PHONE:
            return Party(profile.name, number, is_former)
        if account == self._reader:
            return Party(profile.name, national(number, self._currency), is_former)
        # The ledger does not record which of several numbers was used, and an old payment must not reveal a new number.
        shown = self.phone(number, shorten=len({*present, *former}) > 1)
        return Party(_with_initials(profile.name) if self._style.shorten_names else profile.name, shown, is_former)

    def of_outsider(self, party: OutsideParty) -> Party:
        """Name somebody at a biller, a bank or another provider. A sender's details are shortened like a customer's."""
        name, number = party.name, party.number
        if party.is_payer:
            name = _with_initials(name) if self._style.shorten_names else name
            number = masked(number) if number and self._style.shorten_numbers else number
        return Party(", ".join(dict.fromkeys(filter(None, (name, party.institution_name)))), number)

    def phone(self, msisdn: str, *, shorten: bool = False) -> str:
        """Format a phone number in national form, such as 0712000002, or masked, such as 07*****002."""
        number = national(msisdn, self._currency)
        if not number or not (shorten or self._style.shorten_numbers):
            return number
        return masked(number)


def _with_initials(name: str) -> str:
    """Abbreviate all names but the first, such as Wanjiku N. K."""
    names = name.split()
    return " ".join([*names[:1], *(f"{one[0]}." for one in names[1:])])
