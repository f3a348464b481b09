from dataclasses import replace
from datetime import date

import pytest

from console.finance.bank.statement import BankLine, Statement, account_form
from console.limits import BANK_LINES_MAX
from kibubu_shared.tables.problems import TableError

DAY = date(2026, 11, 2)


def of_lines(count):
    return Statement("A", "KES", DAY, DAY, 0, count, [BankLine(DAY, 1, "", "")] * count)


def test_the_most_lines_and_one_more():
    of_lines(BANK_LINES_MAX).check()
    with pytest.raises(TableError, match="at most 100,000 lines"):
        of_lines(BANK_LINES_MAX + 1).check()


def test_the_digest_is_of_the_figures_and_not_of_the_words():
    one = of_lines(1)
    assert replace(one, lines=[BankLine(DAY, 1, "FT1", "Float")]).digest() == one.digest()
    others = (of_lines(2), replace(one, opening_minor=1), replace(one, bank_account="B"))
    assert one.digest() not in [other.digest() for other in others]


def test_an_account_has_one_form():
    assert account_form("ke12 0123-456") == "KE120123456"
