"""Creates the employees and their salary file, and checks that each was paid exactly once."""

from __future__ import annotations

import csv
import random
from dataclasses import dataclass
from pathlib import Path

from cluster.setup.first_accounts import FirstAccount, create_accounts, look_up
from kibubu_admin.calls import Caller
from kibubu_admin.vocabulary import AccountKind

FIRST_PHONE = 254_746_000_000
FIRST_PAYBILL = 920_001
SHILLINGS = (8_000, 40_000)  # The minimum and maximum, which span two fee bands.
_FEE_MINOR_MAX = 10_000
_IN_CALL = 500


@dataclass(frozen=True, slots=True)
class Payroll:
    file: Path
    amounts_minor: dict[str, int]  # by phone

    def balances_minor(self, caller: Caller) -> list[int]:
        handles = [("msisdn", phone) for phone in self.amounts_minor]
        pages = (handles[at : at + _IN_CALL] for at in range(0, len(handles), _IN_CALL))
        return [account.balance_minor for page in pages for account in look_up(caller, page)]

    def check_paid_once(self, before_minor: list[int], after_minor: list[int]) -> None:
        """Raise RuntimeError unless every balance has grown by exactly one salary."""
        due = zip(self.amounts_minor.values(), before_minor, after_minor, strict=True)
        if wrong := sum(after - before != amount for amount, before, after in due):
            raise RuntimeError(f"{wrong:,} of {len(before_minor):,} people were not paid their salary exactly once")


def write_payroll(file: Path, count: int) -> Payroll:
    """Write a salary file for the first `count` employees."""
    rng = random.Random(count)
    shillings = {str(FIRST_PHONE + number): rng.randint(*SHILLINGS) for number in range(count)}
    with file.open("w", encoding="utf-8", newline="") as opened:
        lines = ((f"0{phone[3:]}", amount, f"SALARY {phone[-6:]}") for phone, amount in shillings.items())
        csv.writer(opened).writerows([("phone", "amount", "reference"), *lines])
    return Payroll(file, {phone: amount * 100 for phone, amount in shillings.items()})


def hire(caller: Caller, count: int) -> None:
    """Create accounts for `count` employees. Existing accounts are kept."""
    for first in range(0, count, _IN_CALL):
        phones = (str(FIRST_PHONE + number) for number in range(first, min(first + _IN_CALL, count)))
        staff = [FirstAccount(f"Employee {phone[-6:]}", "msisdn", phone, AccountKind.CUSTOMER) for phone in phones]
        create_accounts(caller, staff)


def new_employer(caller: Caller, payroll: Payroll) -> str:
    """Create a funded paybill and return its number. It is new, so that the review has no earlier batch to compare."""
    number = FIRST_PAYBILL
    while look_up(caller, [("paybill", str(number))])[0].account_number:
        number += 1
    funds_minor = sum(payroll.amounts_minor.values()) + _FEE_MINOR_MAX * len(payroll.amounts_minor)
    employer = FirstAccount("Employer", "paybill", str(number), AccountKind.PAYBILL, opening_minor=funds_minor)
    create_accounts(caller, [employer])
    return str(number)
