"""A partner's statement is read as it is meant, or refused with its line."""

from datetime import date

import pytest

from kibubu_shared.admin.reconciliation.statement import Choices, named_columns, read_statement
from kibubu_shared.tables import limits
from kibubu_shared.tables.problems import TableError
from tests.kibubu_shared.tables.savings import SAVINGS, saved, workbook

ID, DAY = "019b76daa800c3f1a2b4c5d6e7f80912", "2027-03-04"
PLAIN = f"""date,payment_id,reference,direction,amount,currency,status,party
2027-03-01,,,,9000.00,KES,,Opening balance
2027-03-04,{ID},7001,out,1250.50,KES,success,254712000001
2027-03-05,{ID},FT2,in,20,KES,Completed,Total Kenya
2027-03-06,,FT3,funding,5000,KES,success,
2027-03-13,,7004,,30,KES,failed,
2027-03-14,,7005,out,40,KES,reversed,
2027-03-15,,7006,out,-50,KES,success,
Total,,,,6290.50,,,
"""
HEAD = "date,reference,amount"


def read(text, *columns, **choices):
    content = text.encode() if isinstance(text, str) else text
    return read_statement(content, "march.csv", "KES", Choices(named_columns(columns), **choices))


@pytest.mark.parametrize("way", SAVINGS)
def test_every_way_of_saving_gives_the_same_payments(tmp_path, way):
    lines = read(saved(tmp_path, PLAIN, way).read_bytes())
    assert [(one.day.day, one.is_incoming, one.payment_id, one.reference, one.amount_minor) for one in lines] == [
        (4, False, ID, "7001", 125_050), (5, True, "", "FT2", 2_000), (13, False, "", "7004", 0),
        (14, False, "", "7005", 0), (15, False, "", "7006", -5_000),
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("titles", "row", "expected"),
    [
        ("requestId,value,status", "ATQid_1,KES 5.0000,Success", ("", "ATQid_1")),
        ("transactionId,customIdentifier,requestedAmount,deliveredAmount", f"71,{ID.upper()},5,4", (ID, "71")),
        ("request_id,transactionId,amount", f"202703041200{ID},1700000000000010,5", (ID, "1700000000000010")),
        ("EndToEndId,TxId,Amount (KES),TxSts", f"{ID},{ID},5,ACSC", (ID, "")),
        ("Ref,Amount,Recipient", "QWERTY,5,Total Kenya", ("", "QWERTY")),
        ("Transaction ID,Type,Amount", "71,Top-up,5", ("", "71")),
    ],
)  # fmt: skip
def test_the_providers_field_names_are_recognised(titles, row, expected):
    (line,) = read(f"Transaction Date,{titles}\n{DAY},{row}")
    assert (line.number, line.payment_id, line.reference, line.amount_minor) == (2, *expected, 500)


@pytest.mark.parametrize(
    ("title", "text", "choices"),
    [
        ("date", "2027-03-03T21:00:00Z", {}), ("date", "2027-03-04 23:59:59", {}), ("date", "4 Mar 2027 12:10 AM", {}),
        ("date", "2027-03-05 01:00+05:30", {}), ("Date (UTC+1)", "2027-03-03 10:00 PM", {}),
        ("date", "2027-03-03 21:00", {"time_zone": "utc"}), ("date", "03/04/2027", {"date_order": "month"}),
    ],
)  # fmt: skip
def test_the_day_is_that_of_the_currencys_country(title, text, choices):
    assert read(f"{title},reference,amount\n{text},R1,5", **choices)[0].day == date(2027, 3, 4)


@pytest.mark.parametrize(
    ("titles", "rows", "choices"),
    [
        ("debit,credit,type", ("5,,", "0.00,6,", ",7,Return"), {}),
        ("amount,type", ("5 DR,", "6 CR,", "7 CR,Reversal"), {}),
        ("amount,type", ("-5,", "6,", "7,Refund"), {"negative_means": "out"}),
        ("amount,type,details", ("5,Airtime,", "6,Credit,Wallet funding", "7,Refund,", "8,Wallet funding,"), {}),
        ("amount,direction,status", ("5,out,ok", "6,in,ok", "(7),out,reversed"), {}),
    ],
)
def test_each_way_of_writing_a_payment_a_credit_and_a_return(titles, rows, choices):
    lines = read(f"date,reference,{titles}" + "".join(f"\n{DAY},R1,{row}" for row in rows), **choices)
    assert [(one.is_incoming, one.amount_minor) for one in lines] == [(False, 500), (True, 600), (False, -700)]


def test_a_fee_without_a_reference_is_named_after_its_day():
    rows = ("Minimum balance fee,5,,", "Interest,,6,0712000001", "Total fees,5,,")
    lines = read("date,reference,details,debit,credit,party" + "".join(f"\n{DAY},,{row}" for row in rows))
    assert [(one.is_incoming, one.amount_minor) for one in lines] == [(False, 500), (True, 600)]
    assert {(one.reference, one.party) for one in lines} == {(f"Fees and interest of {DAY}", "")}


def test_a_reversal_that_is_shown_twice_counts_once():
    assert [one.amount_minor for one in read(f"{HEAD},status\n{DAY},R1,5,reversed\n{DAY},R1,-5,ok")] == [0, 0]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (f"{HEAD},status\n{DAY},R1,5,odd", "line 2, status"), (f"{HEAD},status\n{DAY},R1,5", "line 2, status"),
        (f"{HEAD},verdict\n{DAY},R1,5,Failed", "line 2, status.*'verdict'"),
        (f"{HEAD},direction\n{DAY},R1,5,up", "line 2, direction"), (f"{HEAD},ccy\n{DAY},R1,5,USD", "line 2, currency"),
        (f"{HEAD}\n{DAY},1.7E+15,5", "line 2, reference: a spreadsheet"),
        (f"{HEAD}\n{DAY},1 700 123,5", "line 2, reference: a spreadsheet"),
        (workbook(a=[HEAD.split(","), [DAY, 17123456789012345678, 5]]), "line 2, reference: a spreadsheet"),
        (f"{HEAD}\n2027-12-03,R1,5\n13/03/2027,R2,5", "line 2, date: a spreadsheet"),
        (f"{HEAD}\n03/04/2027,R1,5", "line 2, date.*choose"), (f"{HEAD}\n,R1,5", "line 2, date"),
        (f"{HEAD}\n{DAY},R1,", "line 2, amount"), (f"{HEAD}\n{DAY},R1,1,500", "line 2, amount"),
        (f"{HEAD}\n{DAY},R1,-5", "line 2, amount.*choose"), (f"{HEAD}\n{DAY},,5", "line 2, reference"),
        (f"{DAY},R1,5\n{HEAD}", "line 1.*above the header"), (f"{HEAD} (USD)", "line 1.*must be in KES"),
        (f"{HEAD},face value", "line 1.*may both be"), ("date,amount", "line 1: has no payment_id"), ("", "empty"),
    ],
    ids=lambda value: value if isinstance(value, str) else "workbook",
)  # fmt: skip
def test_a_doubtful_file_is_refused_with_its_line(text, message):
    with pytest.raises(TableError, match=message):
        read(text)


def test_the_user_names_and_ignores_columns():
    (line,) = read(f"{HEAD},Gross,phone\n{DAY},{ID},4,5,2.5E+11", "amount=gross", "payment_id=Reference", "party=")
    assert (line.payment_id, line.reference, line.amount_minor, line.party) == (ID, "", 500, "")
    with pytest.raises(TableError, match="has no status column"):
        read(HEAD, "status=Verdict")


@pytest.mark.parametrize("way", ["plain", "xlsx"])
def test_a_statement_may_be_longer_than_other_tables(tmp_path, monkeypatch, way):
    assert limits.STREAMED_SCALE * limits.FILLED_LINES_MAX >= limits.LINES_MAX
    monkeypatch.setattr(limits, "FILLED_LINES_MAX", 1)
    row, count = f"\n{DAY},R1,5", limits.STREAMED_SCALE - 1 - (way == "xlsx")
    assert len(read(saved(tmp_path, HEAD + row * count, way).read_bytes())) == count
    with pytest.raises(TableError, match="at most"):
        read(saved(tmp_path, HEAD + row * (count + 1), way).read_bytes())


@pytest.mark.parametrize(
    ("titles", "row", "count"),
    [
        ("type,credit,phone", "Wallet Top Up,500,254712000001", 1), ("type,credit,phone", "Wallet Top Up,500,", 0),
        ("type,credit,to", "Funding,500,0100200300", 0), ("type,credit,to", "Prefunding,500,0100200300", 0),
        ("description,debit,credit", "Wallet top up,500,", 1),
    ],
)  # fmt: skip
def test_a_customers_payment_is_not_taken_for_our_own_top_up(titles, row, count):
    assert len(read(f"date,reference,{titles}\n{DAY},FT1,{row}\n")) == count


@pytest.mark.parametrize("description", ["Balance b/f", "Total fees"])
def test_a_summary_may_name_its_account(description):
    assert read(f"{HEAD},to,description\n{DAY},,500,0100200300,{description}\n") == []


def test_a_total_is_skipped_although_it_has_no_reference():
    assert read("date,reference,credit,to,description\nTotal,NOTPROVIDED,500,0100200300,\n") == []


@pytest.mark.parametrize("day", ["31/02/2026", "########"])
def test_a_wrong_date_does_not_hide_a_credit_without_a_reference(day):
    with pytest.raises(TableError, match="line 2"):
        read(f"date,reference,credit,to,description\n{day},NOTPROVIDED,500,254712000001,Balance of rent\n")


@pytest.mark.parametrize("party", ["254712000001", "Barasa Wamulitse"])
@pytest.mark.parametrize("description", ["School fees", "Balance of rent", "Total Kenya Ltd"])
def test_a_payers_description_does_not_hide_a_credit_without_a_reference(party, description):
    with pytest.raises(TableError, match="is empty, and the line has no payment ID"):
        read(f"{HEAD},direction,phone,description\n{DAY},NOTPROVIDED,500,in,{party},{description}\n")
