"""The shares against a plain model that goes day by day, and their document against the node's reader."""

import random
from fractions import Fraction

import numpy as np
import pytest

from console.errors import RefusedError
from console.finance import interest
from console.finance.interest import Shares, Terms, shared, shares_of
from console.index import tables, writer
from console.limits import INTEREST_PAGE_ROWS, INTEREST_PAGES_MAX
from kibubu_client.country_clock import date_of_day
from kibubu_client.currencies import CURRENCIES
from node.ledger.documents import BODY_BYTES_MAX
from node.ledger.records import BATCH_TRANSFERS_MAX
from node.products.treasury import terms as node
from tests.console.index.conftest import db, shared_index  # noqa: F401 (fixtures)

DAY = 20_700


def terms_of(first, last, earned_minor, percent=90, letters="KES"):
    days = (date_of_day(DAY + one) for one in (first, last))
    return Terms(CURRENCIES[letters], *days, earned_minor, percent)


@pytest.fixture
def reckoned(db):  # noqa: F811
    def calculate(terms, balances):
        """`balances`: by account and day. Odd accounts are in KES, even ones in UGX."""
        with db.begin_nested() as savepoint:
            numbers = {account for account, _ in balances}
            writer.bulk_insert(db, tables.accounts, [(one, 404 if one % 2 else 800, 1, b"", "") for one in numbers])
            writer.bulk_insert(db, tables.balances, [(one, DAY + day, minor) for (one, day), minor in balances.items()])
            shares = shares_of(db, terms)
            savepoint.rollback()
        return shares

    return calculate


@pytest.mark.parametrize("letters", ["KES", "UGX"])
@pytest.mark.parametrize("seed", range(15))
def test_each_has_the_share_of_a_plain_model(reckoned, seed, letters):
    draw, most = random.Random(seed), (10, 10**6, 10**14)[seed % 3]
    balances = {
        (draw.randint(3, 20), draw.randrange(30)): draw.choice((0, -5, 7, draw.randint(1, most))) for _ in range(80)
    }
    balances |= {(1, 0): 1, (2, 0): 1}
    first, last = sorted((draw.randrange(35), draw.randrange(35)))
    terms = terms_of(first, last, draw.randint(1, draw.choice((20, 10**14))), draw.randint(1, 100), letters)
    weights = dict.fromkeys(range(1 if letters == "KES" else 2, 21, 2), 0)
    for account in weights:
        balance_minor = 0
        for day in range(last + 1):
            balance_minor = balances.get((account, day), balance_minor)
            weights[account] += max(balance_minor, 0) if day >= first else 0
    total_minor = -(-Fraction(terms.earned_minor * terms.holders_percent, 100) // 1)
    exact = {account: Fraction(total_minor * weight, sum(weights.values())) for account, weight in weights.items()}
    right = {account: int(share) for account, share in exact.items()}
    for account in sorted(exact, key=lambda one: (-(exact[one] % 1), one))[: total_minor - sum(right.values())]:
        right[account] += 1

    shares = reckoned(terms, balances)
    assert shares.rows.tolist() == [[account, minor] for account, minor in right.items() if minor]
    assert node.check_document(terms.key, shares.document().encode()) == terms.key
    assert shares.largest(1)[0][1] == max(right.values())


def test_equal_remainders_go_to_the_older_accounts():
    assert shared(5, [1, 1, 1]) == [2, 2, 1]


def test_days_in_which_nobody_had_money_are_refused(reckoned):
    with pytest.raises(RefusedError, match="No account had a balance"):
        reckoned(terms_of(2, 3, 100), {(1, 0): 5, (1, 2): 0, (3, 4): 5, (2, 2): 5})


def test_the_node_knows_each_page_by_the_document():
    count = INTEREST_PAGE_ROWS + 1
    shares = Shares(terms_of(0, 0, count, 100), np.array([[account, 1] for account in range(1, count + 1)]))
    agreed, pages = node.interest_from(shares.document().encode()), [page.tobytes() for page in shares.pages()]
    assert agreed.pages == [(node.digest_of(pages[0]), INTEREST_PAGE_ROWS), (node.digest_of(pages[1]), 1)]
    assert (agreed.holders, np.frombuffer(pages[1], node.SHARE).tolist()) == (count, [(count, 1)])
    assert INTEREST_PAGE_ROWS <= BATCH_TRANSFERS_MAX


def test_the_largest_document_fits_the_ledger(monkeypatch):
    """The most money is spread so that the pages' sums have as many digits as can be."""
    monkeypatch.setattr(interest, "INTEREST_PAGE_ROWS", 1)
    sums = [10**11] * 933 + [10**10] * (INTEREST_PAGES_MAX - 933)
    sums[0] += 10**14 - sum(sums)
    shares = Shares(terms_of(0, 365, 10**14, 100), np.array(list(enumerate(sums, 1))))
    body = shares.document().replace("holders = ", "holders = 8000").encode()
    assert node.check_document(shares.terms.key, body)
    assert len(body) <= BODY_BYTES_MAX


def test_the_most_holders_and_one_more(reckoned, monkeypatch):
    monkeypatch.setattr(interest, "INTEREST_PAGE_ROWS", 1)
    monkeypatch.setattr(interest, "INTEREST_PAGES_MAX", 2)
    assert len(reckoned(terms_of(0, 0, 100), {(1, 0): 5, (3, 0): 5}).pages()) == 2
    with pytest.raises(RefusedError, match="At most"):
        reckoned(terms_of(0, 0, 100), {(1, 0): 5, (3, 0): 5, (5, 0): 5})
