"""Whatever a help desk types."""

import random
from datetime import date

import pytest

from console.care.query import Query, read_query
from console.limits import QUERY_CHARACTERS_MAX
from kibubu_client.currencies import currency_of
from kibubu_client.phones import example_phone

TODAY, CURRENCIES = date(2026, 12, 10), ("KES", "UGX", "NGN")


def read(text, currencies=CURRENCIES):
    return read_query(text, currencies, TODAY)


@pytest.mark.parametrize(
    "text",
    ["UKO1A2B3C4", "uko1a2b3c4.", '"UKO1A2B3C4"', "Ref:UKO1A2B3C4.Confirmed", "Christophe Washington (UKO1A2B3C4)"],
)
def test_a_receipt(text):
    assert read(text).receipts[0] == "UKO1A2B3C4"


def test_a_whole_text_tells_all_that_finds_its_payment_without_the_receipt():
    query = read(
        "UKO1A2B3C4 Confirmed. Ksh1,500.00 sent to OTIENO 0712000002 on 24/11/26 at 2:05 PM. "
        "New balance is Ksh9,493.00. Transaction cost, Ksh7.00."
    )
    assert (query.receipts[0], query.phones["KES"], query.day) == ("UKO1A2B3C4", "254712000002", date(2026, 11, 24))
    assert (query.numbers, query.currency) == (["1,500.00"], "KES")


@pytest.mark.parametrize(
    ("country", "letters", "number"), [("SN", "XOF", "125500"), ("MZ", "MZN", "125500,00"), ("BF", "XOF", "125500")]
)
def test_an_sms_and_the_hint_in_the_local_format(as_operator, country, letters, number):
    as_operator(country=country)
    currency, phone = currency_of(letters), example_phone(letters)
    query = read(f"{currency.text(125_500 * currency.minor_per_unit)} sent to AWA {phone}", [letters])
    assert (query.numbers, [*query.phones]) == ([number], [letters])
    assert read(f"{phone} 1500", [letters]) == Query(phones=query.phones, numbers=["1500"])


def test_an_id_and_an_account_s_number():
    assert read(" 00112233-4455-6677-8899-AABBCCDDEEFF ") == Query(bytes.fromhex("00112233445566778899aabbccddeeff"))
    assert read("#42") == Query(account_number=42)


@pytest.mark.parametrize(
    "text",
    [
        "0712345678", "0712 345 678", "712345678", "712 345 678", "+254712345678", "254 712 345 678", "254712 345678",
        "00254712345678", "+254 (0) 712-345-678", "254 0712345678", "tel:+254712345678", "07 12 34 56 78",
        "0712345678?", "\u202a+254\xa0712\u2011345678\u202c", "０７１２３４５６７８", "(0712) 345.678",
    ],
)  # fmt: skip
def test_a_phone_number_in_any_form(text):
    assert read(text, ["KES"]) == Query(phones={"KES": "254712345678"})


def test_a_national_form_is_read_in_each_country_and_a_full_one_in_its_own():
    assert read("0772 123 456", ["KES", "UGX"]).phones == {"KES": "254772123456", "UGX": "256772123456"}
    assert set(read("+256 772 123 456").phones.values()) == {"256772123456"}
    assert read("0803 123 4567").phones == {"NGN": "2348031234567"}
    assert read("+33 6 12 34 56 78").phones["KES"] == "33612345678"


@pytest.mark.parametrize(
    ("text", "amount"), [("250 0722123456", "250"), ("0722 123 456 500", "500"), ("1 500 0722123456", "1500")]
)
def test_an_amount_beside_a_phone_number_is_no_part_of_it(text, amount):
    assert read(text, ["KES"]) == Query(phones={"KES": "254722123456"}, numbers=[amount])


@pytest.mark.parametrize(
    ("text", "numbers", "currency"),
    [
        ("Till 123456", ["123456"], ""), ("712345 500", ["712345", "500"], ""), ("1,500.50", ["1,500.50"], ""),
        ("500.00.", ["500.00"], ""), ("1 500,50", ["1500,50"], ""), ("250 000", ["250000"], ""),
        ("1.500", ["1500"], ""), ("500/=", ["500"], "KES"), ("Ksh. 500", ["500"], "KES"), ("500 bob", ["500"], "KES"),
        ("₦500", ["500"], "NGN"), ("UGX 5000 to till 123456", ["123456", "5000"], "UGX"),
        ("500 at 14:05", ["500"], ""), ("500 à 14h05", ["500"], ""), ("500 2pm", ["500"], ""),
    ],
)  # fmt: skip
def test_amounts_and_tills(text, numbers, currency):
    assert read(text) == Query(numbers=numbers, currency=currency)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("Ng’ang’a", "nganga"), ("Adébáyọ̀ O'Neil", "adebayo oneil"), ("Jean-Luc  KONÉ", "jean luc kone"),
        ("Bob Otieno", "bob otieno"), ("John N. Mwangi", "john n mwangi"), ("Leo", "leo"), ("leo otieno", "leo otieno"),
        ("Otieno Jana", "otieno jana"), ("Agent", "agent"), ("May", "may"), ("ሰላም", "ሰላም"), ('"a* OR -b"', "or b"),
    ],
)  # fmt: skip
def test_names(text, words):
    assert read(text) == Query(words=words.split())


@pytest.mark.parametrize(
    ("text", "day"),
    [
        *((word, "2026-12-10") for word in ("today", "Leo", "aujourd’hui", "10/12")),
        *((word, "2026-12-09") for word in ("Yesterday", "jana", "hier")),
        *((word, "2026-12-08") for word in ("juzi", "avant-hier")),
        *((word, "2026-12-01") for word in (
            "2026-12-01", "2026/12/1", "2026-12-01T14:05:00", "1/12", "01-12-26", "1.12.2026", "1.12.26",
            "1 Dec", "on Dec 1st", "December 1, 2026", "le 1er décembre", "tarehe 1 Desemba 2026", "01-Dec-26",
        )),
        ("11/12", "2025-12-11"), ("29/2", "2024-02-29"), ("3 août 2025", "2025-08-03"),
    ],
)  # fmt: skip
def test_a_day_before_or_after_a_name_and_an_amount(text, day):
    right = Query(numbers=["2000"], day=date.fromisoformat(day), words=["otieno"])
    assert read(f"Otieno 2000 {text}") == right
    assert read(f"{text} 2000 Otieno") == right


def test_rubbish_is_read_without_an_exception():
    words = "0 7 12 31 254 2026 0712345678 / - . , : # + ( ) e Ksh bob Dec leo T pm h * ' = ² ٣ ½ ﷺ İ ſ 1e99 0/0 31/2"
    parts = [*words.split(), *'\0\ud800\u202e\u212a\n"    ', "9" * 40]
    draw = random.Random(1)
    for _ in range(600):
        text = "".join(draw.choices(parts, k=draw.randint(0, 14)))[:QUERY_CHARACTERS_MAX]
        query = read(text)
        assert all(word.isalnum() for word in query.words), text
        assert all(receipt.isascii() for receipt in query.receipts), text
