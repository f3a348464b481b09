"""Reads a customer's statement page by page, and checks that each line's balance agrees with the previous one."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice

from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc
from kibubu.ledger.v1.ledger_pb2 import StatementLine

from kibubu_client.currencies import currency_of_ledger
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.reports import books


@dataclass(slots=True)
class Totals:
    """The totals of the lines read so far.

    Both balances are derived from those lines, because a separate balance query could include later payments.
    """

    lines: int = 0
    in_minor: int = 0
    out_minor: int = 0
    fee_minor: int = 0
    commission_minor: int = 0
    closing_minor: int = 0
    taxes_minor: dict[str, int] = field(default_factory=dict)  # within the fees, by name

    @property
    def opening_minor(self) -> int:
        return self.closing_minor - self.in_minor + self.out_minor + self.fee_minor - self.commission_minor

    def add_older(self, line: StatementLine) -> None:
        if not self.lines:
            self.closing_minor = line.balance_minor
        if line.balance_minor != self.opening_minor:
            raise KibubuError(f"the statement does not add up at its line {self.lines + 1}: run `kibubu verify`")
        self.lines += 1
        self.in_minor += line.in_minor
        self.out_minor += line.out_minor
        self.fee_minor += line.fee_minor
        self.commission_minor += line.commission_minor
        for tax in line.taxes:
            self.taxes_minor[tax.name] = self.taxes_minor.get(tax.name, 0) + tax.amount_minor

    def taxes_in(self, line: StatementLine) -> list[int]:
        """Return a line's amount of each tax, in the order of `taxes_minor`."""
        return [sum(tax.amount_minor for tax in line.taxes if tax.name == name) for name in self.taxes_minor]


class CustomerStatement:
    """A customer's statement. `lines` yields newest first and can be read once; `totals` is complete after that.

    Reading raises KibubuError.
    """

    def __init__(
        self, caller: Caller, account: ledger_pb2.Account, from_ns: int = 0, to_ns: int = 0,
        lines_max: int | None = None,
    ) -> None:  # fmt: skip
        self._caller = caller
        self._request = ledger_pb2.GetCustomerStatementRequest(
            account_number=account.account_number, from_time_ns=from_ns, to_time_ns=to_ns,
            page_size=min(lines_max or books.PAGE_SIZE, books.PAGE_SIZE),
        )  # fmt: skip
        page = self._page("")
        self.issuer, self.owner_number = page.issuer, page.owner_number
        self.owner_name = f"{page.owner_name} ({account.name})" if page.owner_name else account.name
        self.currency = currency_of_ledger(account.ledger)
        self.totals = Totals()
        self.lines = self._summed(islice(_one_a_payment(self._lines_from(page)), lines_max))

    def _page(self, token: str) -> ledger_pb2.GetCustomerStatementResponse:
        self._request.page_token = token
        return self._caller.report(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).GetCustomerStatement, self._request)

    def _lines_from(self, page: ledger_pb2.GetCustomerStatementResponse) -> Iterator[StatementLine]:
        yield from page.lines
        while page.next_page_token:
            page = self._page(page.next_page_token)
            yield from page.lines

    def _summed(self, lines: Iterable[StatementLine]) -> Iterator[StatementLine]:
        for line in lines:
            self.totals.add_older(line)
            yield line
        account, from_ns = self._request.account_number, self._request.from_time_ns
        if not self.totals.lines and from_ns:
            self.totals.closing_minor = books.balance_at(self._caller, account, from_ns)


def _one_a_payment(lines: Iterable[StatementLine]) -> Iterator[StatementLine]:
    """Drop the line of a reservation that ended within the period, so that each payment appears once."""
    ended: set[int] = set()
    for line in lines:
        if line.state == ledger_pb2.LINE_STATE_RESERVED and line.reservation in ended:
            ended.remove(line.reservation)
        else:
            ended.add(line.reservation)
            yield line
