"""Reports how each customer's debt changed in a period, from the history of the debt accounts.

A change counts when it was posted, as in the trial balance, so the amounts of a past period never change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator

from kibubu.overdraft.v1 import overdraft_pb2 as pb

from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountKind
from node.ledger.statuses import TransferCode
from node.products.overdraft.debts import Debt, DebtChange, changes_of, days_overdue
from node.products.overdraft.terms import TermsVersions, lender_of, terms_now
from node.service.accounts.sub_accounts import SubAccounts
from node.service.payments.view import LedgerView

ACCOUNTS_IN_PAGE_MAX = 500
ENTRIES_IN_PAGE = 10_000  # A page ends with the account that reaches this.
ENTRIES_IN_TURN_MAX = 64  # Reading histories keeps the event loop from payments.
_FIELDS: dict[tuple[int, bool], str] = {  # by transfer code, and whether the debt grows
    (TransferCode.DEBT, True): "borrowed_minor",
    (TransferCode.DEBT_FEE, True): "fees_minor",
    (TransferCode.DEBT, False): "repaid_minor",
    (TransferCode.OVERDRAFT_WRITE_OFF, False): "written_off_minor",
}


class LoanBookPage:
    """Reads one page. Empty `lenders` means all."""

    def __init__(self, view: LedgerView, request: pb.GetLoanBookRequest, lenders: Collection[int]) -> None:
        self._view, self._request, self._lenders, self._entries = view, request, lenders, 0
        self._currency = CURRENCIES[request.currency]
        self._lender_now = lender_of(view.store, terms_now(view, request.currency))

    async def read(self) -> pb.GetLoanBookResponse:
        index, after = self._view.cached(SubAccounts), self._request.after_account_number
        accounts, after = index.page(AccountKind.DEBT, self._currency.number, after, ACCOUNTS_IN_PAGE_MAX)
        response = pb.GetLoanBookResponse(next_after_account_number=after)
        for wallet, account in zip(index.owners_of(accounts).tolist(), accounts.tolist(), strict=True):
            response.lines.extend(self._lines(wallet, await self._debts(account)))
            if self._entries >= ENTRIES_IN_PAGE:
                response.next_after_account_number = wallet
                break
        return response

    async def _debts(self, account: int) -> list[Debt]:
        """Return the debts that were open at any time of the period, without their later changes."""
        debts, entries = [], list[DebtChange]()
        for change, before_minor in changes_of(self._view.store, account, self._currency.clock):
            self._entries += 1
            if not self._entries % ENTRIES_IN_TURN_MAX:
                await asyncio.sleep(0)
            if change.time_ns < self._request.from_time_ns and not before_minor + change.amount_minor:
                break
            if change.time_ns < self._request.to_time_ns:
                entries.append(change)
            if entries and not before_minor:
                debts.append(Debt(entries[::-1]))
                entries = []
        return debts

    def _lines(self, wallet: int, debts: list[Debt]) -> Iterator[pb.LoanBookLine]:
        parties, by_lender = self._view.parties, dict[int, pb.LoanBookLine]()
        for debt in debts:
            lender = debt.lender or self._lender_now
            if not self._lenders or lender in self._lenders:
                self._add(by_lender.setdefault(lender, pb.LoanBookLine(account_number=wallet)), debt)
        for lender, line in by_lender.items():
            line.msisdn, line.name = parties.handle_of(wallet, "msisdn"), parties.name_of(wallet)
            line.lender_name = parties.name_of(lender)
            yield line

    def _add(self, line: pb.LoanBookLine, debt: Debt) -> None:
        for one in debt.entries:
            if one.time_ns < self._request.from_time_ns:
                line.opening_minor += one.amount_minor
            elif field := _FIELDS.get((one.code, one.amount_minor > 0)):
                setattr(line, field, getattr(line, field) + abs(one.amount_minor))
            else:
                line.adjusted_minor += one.amount_minor
        if debt.owed_minor:
            clock, agreed = self._currency.clock, debt.agreed(self._view.cached(TermsVersions), self._currency.letters)
            end_ns = min(self._request.to_time_ns - 1, self._view.time_ns())
            line.closing_minor = debt.owed_minor
            line.days_overdue = days_overdue(clock, agreed.due_ns(clock, debt.entries[0].day), end_ns)
