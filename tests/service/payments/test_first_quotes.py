"""The first quote under an id stands, for a while and for so many."""

from kibubu.payments.v1.payments_pb2 import QuotePaymentResponse

from node.ledger.statuses import PaymentStatus
from node.ledger.tiers import NS
from node.service.limits import QUOTE_REMEMBERED_S
from node.service.payments.quotes import FirstQuotes

OK, REFUSED = QuotePaymentResponse(), QuotePaymentResponse(status=PaymentStatus.PAYEE_NOT_FOUND)
A, B, C = (bytes([number]) * 16 for number in range(1, 4))


def test_the_first_answer_stands_until_its_time_is_over() -> None:
    now_ns = 0
    quotes = FirstQuotes(lambda: now_ns)
    for quote_id, quote in ((A, OK), (A, REFUSED), (B, REFUSED), (B, OK), (b"", REFUSED)):
        quotes.note(quote_id, quote)
    now_ns = QUOTE_REMEMBERED_S * NS - 1
    assert [quotes.of(one) for one in (A, B, b"")] == [None, REFUSED, None]
    now_ns += 1
    quotes.note(A, REFUSED)
    assert [quotes.of(one) for one in (A, B)] == [REFUSED, None]


def test_one_too_many_pushes_the_oldest_out() -> None:
    quotes = FirstQuotes(lambda: 0, quotes_max=2)
    for quote_id in (A, B, C):
        quotes.note(quote_id, REFUSED)
    assert [quotes.of(one) for one in (A, B, C)] == [None, REFUSED, REFUSED]


def test_a_new_quote_replaces_an_expired_one() -> None:
    now_ns = 0
    quotes = FirstQuotes(lambda: now_ns)
    for quote_id in (A, B, C):
        quotes.note(quote_id, REFUSED)
        now_ns += QUOTE_REMEMBERED_S * NS // 2
    assert list(quotes._kept) == [B, C]
