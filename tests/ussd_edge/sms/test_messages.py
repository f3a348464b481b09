"""What people read: the field's grammar in English, every kind in every language within two parts."""

from __future__ import annotations

import re

import pytest
from kibubu.feed.v1 import feed_pb2

from kibubu_client.country_clock import Clock
from tests.ussd_edge.phone import KES
from tests.ussd_edge.sms.events import DAY_NS, MADE_NS, STYLE, WITH_NUMBERS, WORDS_OF, both, disputed, event
from ussd_edge.menu.session import dialled_inputs
from ussd_edge.menu.texts import LANGUAGES
from ussd_edge.septets import length
from ussd_edge.sms.formatting import MPESA, SmsFormatter, SmsFormatters, Style, money
from ussd_edge.sms.limits import NAME_SEPTETS_MAX, TEXT_SEPTETS_MAX
from ussd_edge.sms.messages import messages_of
from ussd_edge.sms.sentences import SENTENCES

OTHER_ENDS = ("HELD", "CANCELLED", "EXPIRED", "REFUSED")


def test_money_that_was_sent() -> None:
    assert both(event()) == [
        "SG632NMUAB Confirmed. Ksh500.00 sent to JOHN DOE 0712345678 on 6/7/24 at 5:03 PM. New Kibubu balance is"
        " Ksh1,200.00. Transaction cost, Ksh7.00.",
        "SG632NMUAB Confirmed. You have received Ksh500.00 from WANJIKU 0712000001 on 6/7/24 at 5:03 PM. New Kibubu"
        " balance is Ksh400.00.",
    ]
    first, second = messages_of(event(), SmsFormatters(WORDS_OF, STYLE))
    assert (first.id, first.msisdn, first.made_ns) == ("7.2.payer", "254712000001", MADE_NS)
    assert (second.id, second.msisdn) == ("7.2.payee", "254712345678")


@pytest.mark.parametrize(
    ("kind", "payee", "beginning"),
    [
        (2, "123456", "SG632NMUAB Confirmed. Ksh500.00 paid to JOHN DOE. on 6/7/24 at 5:03 PM. New "),
        (3, "888880", "SG632NMUAB Confirmed. Ksh500.00 sent to JOHN DOE for account on 6/7/24 at 5:03 PM. New "),
        (4, "254712000001", "SG632NMUAB Confirmed. You bought Ksh500.00 of airtime on 6/7/24 at 5:03 PM. New "),
        (4, "254712000003", "SG632NMUAB Confirmed. You bought Ksh500.00 of airtime for 0712000003 on 6/7/24 at "),
        (8, "12345", "SG632NMUAB Confirmed. on 6/7/24 at 5:03 PM Withdraw Ksh500.00 from 12345 - JOHN DOE. New "),
    ],
)
def test_the_other_kinds(kind: int, payee: str, beginning: str) -> None:
    assert both(event(kind, payee=payee))[0].startswith(beginning)


def test_cash_that_was_paid_in_is_told_to_both() -> None:
    agent, customer = both(event(7, payer_name="AGENT"))
    assert "Take Ksh500.00 from JOHN DOE 0712345678." in agent
    assert customer.startswith("SG632NMUAB Confirmed. on 6/7/24 at 5:03 PM Give Ksh500.00 cash to AGENT. New ")
    assert "Transaction cost" not in customer


def test_apps_of_the_field_find_what_they_look_for() -> None:
    sent = re.compile(
        r"(?P<receipt>[A-Z0-9]{10}) Confirmed\. Ksh(?P<amount>[\d,.]+) sent to (?P<name>.+?) (?P<number>0\d{9}) on"
        r" (?P<date>\d{1,2}/\d{1,2}/\d{2}) at (?P<time>\d{1,2}:\d{2} [AP]M)\."
        r" New \S+ balance is Ksh(?P<left>[\d,]+\.\d\d)\."
        r" Transaction cost, Ksh(?P<cost>[\d.]+)\."
    )
    found = sent.fullmatch(both(event())[0])
    assert found is not None
    assert found.groupdict() == {
        "receipt": "SG632NMUAB", "amount": "500.00", "name": "JOHN DOE", "number": "0712345678", "date": "6/7/24",
        "time": "5:03 PM", "left": "1,200.00", "cost": "7.00",
    }  # fmt: skip


def test_each_end_of_a_held_payment() -> None:
    held = both(event(state="HELD", status="held_for_review"))
    assert held == [
        "SG632NMUAB Your payment of Ksh500.00 to JOHN DOE is being checked. The money is on hold. We will SMS you."
        " New Kibubu balance is Ksh1,200.00."
    ]
    assert len(both(event(state="RELEASED", status="held_for_review"))) == 2
    (back,) = both(event(state="CANCELLED", status="held_for_review"))
    assert "was not completed. The money is back in your account. New Kibubu balance" in back
    (expired,) = both(event(state="EXPIRED", status="held_for_review"))
    assert "balance" not in expired
    assert "in progress" in both(event(4, state="HELD", status="provider_has_not_answered"))[0]


def test_money_for_somebody_without_an_account() -> None:
    sender, other = messages_of(
        event(6, state="HELD", status="voucher_waits", payee="254799000001", payee_msisdn=""),
        SmsFormatters(WORDS_OF, STYLE),
    )
    assert "Voucher of Ksh500.00 sent to 0799000001. Refunded if not collected." in sender.text
    assert (other.msisdn, other.text) == (
        "254799000001",
        "SG632NMUAB WANJIKU 0712000001 sent you Ksh500.00. To collect it, show this SMS to an agent with the sender's"
        " withdrawal code.",
    )
    (collected,) = both(event(6, state="RELEASED", status="voucher_waits", payee="254799000001", payee_msisdn=""))
    assert "Ksh500.00 sent to 0799000001 was collected on 6/7/24" in collected


def test_a_reversal_that_waits_for_an_answer() -> None:
    receiver, sender = both(event(12, state="HELD", status="reversal_is_reserved"))
    assert receiver.startswith("SG632NMUAB JOHN DOE says Ksh500.00 was sent by mistake. It is on hold.")
    assert sender == (
        "SG632NMUAB Reversal request received. Ksh500.00 sent to WANJIKU is on hold. You will get an SMS."
    )


@pytest.mark.parametrize("status", ["insufficient_funds", "day_limit_exceeded", "payee_balance_limit_exceeded"])
def test_a_payment_that_fails_on_purpose_reveals_no_persons_name(status: str) -> None:
    for kind in (1, 7, 10, 14):  # a send, a deposit, a business's pay-out, and money abroad
        (text,) = both(event(kind, state="REFUSED", status=status))
        assert "JOHN" not in text
        assert "712345678" in text
    (text,) = both(event(2, payee="123456", state="REFUSED", status=status))
    assert "JOHN DOE" in text  # the name of a till is public


def test_who_is_told_of_a_refusal() -> None:
    (failed,) = both(event(state="REFUSED", status="insufficient_funds"))
    assert failed == "Failed: insufficient balance to pay Ksh500.00 to 0712345678. No money was taken."
    (failed,) = both(event(state="REFUSED", status="provider_refused"))
    assert failed == "Your payment of Ksh500.00 to 0712345678 failed. No money was taken."
    for status, limit in (("day", "daily"), ("week", "weekly"), ("month", "monthly")):
        (over,) = both(event(state="REFUSED", status=f"{status}_limit_exceeded", payer_left_today_minor=12_300))
        assert over == (
            f"Your payment of Ksh500.00 to 0712345678 failed: it exceeds your {limit} limit. Today you can still"
            " pay Ksh123.00."
        )
    (full,) = both(event(state="REFUSED", status="payee_balance_limit_exceeded"))
    assert full.endswith("failed: it would exceed the recipient's balance limit.")  # how much is nobody's business
    for told_by_the_screen in ("pin_wrong", "payee_not_found", "payer_not_found"):
        assert both(event(state="REFUSED", status=told_by_the_screen)) == []


def test_a_send_that_may_be_stopped_is_told_when_it_ended() -> None:
    def made(state: str) -> feed_pb2.Event:
        told = event(state=state, status="may_still_be_stopped")
        told.payment.outcome.stop_until_ns = MADE_NS
        return told

    assert both(made("HELD")) == []
    assert [text.split(".")[0] for text in both(made("RELEASED"))] == ["SG632NMUAB Confirmed"] * 2
    assert both(made("CANCELLED")) == [
        "SG632NMUAB You stopped your payment of Ksh500.00 to JOHN DOE. The money is back in your account."
        " New Kibubu balance is Ksh1,200.00."
    ]


def test_what_is_no_news_is_not_told() -> None:
    again = event()
    again.payment.outcome.duplicate = True
    assert both(again) == []
    assert both(event(12, state="DECIDED")) == []
    assert both(event(payee_msisdn=""))[1:] == []  # a till without a phone
    transfer = feed_pb2.Event()
    transfer.transfer.result.position = 1
    assert both(transfer) == []


def test_each_reads_the_own_language() -> None:
    payer, payee = both(event(payer_language="fr", payee_language="sw"))
    assert "envoyés à JOHN DOE" in payer
    assert "à 17:03." in payer
    assert "Umepokea Ksh500.00" in payee
    assert "Salio jipya la Kibubu ni Ksh400.00." in payee
    assert "sent to" in both(event(payer_language="xx"))[0]
    swahili = Style(default_language="sw")
    assert "imetumwa kwa" in messages_of(event(), SmsFormatters(WORDS_OF, swahili))[0].text


LONGEST = {
    "payer_name": "Wolfeschlegelsteinhausenbergerdorff", "payer_available_minor": 9_999_999_999_99,
    "payee_available_minor": 9_999_999_999_99, "payee_msisdn": "254712345678",
}  # fmt: skip


@pytest.mark.parametrize("language", list(LANGUAGES))
def test_every_text_is_whole_within_two_parts(language: str) -> None:
    for kind in (*SENTENCES, 99):
        for state in ("DONE", *OTHER_ENDS):
            status = "held_for_review" if state == "HELD" else "insufficient_funds"
            made = event(kind, state=state, status=status, payer_language=language, payee_language=language, **LONGEST)
            told = made.payment
            told.outcome.payee_name, told.payment.reference = "Ngũgĩ wa Thiong'o wa Kamĩrĩĩthũ", "W" * 20
            told.outcome.amount_minor = told.outcome.fee_minor = 9_999_999_999_99
            told.payment.payee = "254712345678"
            for text in both(made) + both(made, Style(grammar=MPESA)):
                assert length(text) < TEXT_SEPTETS_MAX - 2, text
                assert "{" not in text
                assert "?" not in text


@pytest.mark.parametrize("language", list(LANGUAGES))
def test_an_ordinary_text_is_one_part(language: str) -> None:
    for text in both(event(payer_language=language, payee_language=language)):
        assert length(text) <= 160, text


def test_money_that_crosses_a_border_is_told_in_each_one_s_currency() -> None:
    payer, payee = both(event(14, payee_currency="UGX", payee_amount_minor=14_225, payee_msisdn="256772000001"))
    assert "Ksh500.00 sent to JOHN DOE +256772000001, who gets USh14,225, on" in payer
    assert "You have received USh14,225 from WANJIKU +254712000001" in payee
    assert "New Kibubu balance is USh40,000." in payee


def test_who_has_chosen_no_language_is_written_to_as_that_country_is() -> None:
    tanzanian = {"payee_currency": "TZS", "payee_amount_minor": 9_100_00, "payee_msisdn": "255754000001"}
    payer, payee = both(event(14, **tanzanian))
    assert "who gets TSh9,100.00, on" in payer
    assert "Umepokea TSh9,100.00 kutoka kwa WANJIKU +254712000001" in payee
    assert "You have received TSh9,100.00" in both(event(14, payee_language="en", **tanzanian))[1]
    assert "You have received" in both(event(1, payee_msisdn="255754000001"))[1]


def test_a_business_that_pays_thousands_at_once_gets_no_text_for_each() -> None:
    (received,) = both(event(16, payer_name="Kibubu Power"))
    assert "You have received Ksh500.00 from Kibubu Power" in received
    assert both(event(16, state="REFUSED", status="insufficient_funds")) == []


def test_a_business_reads_what_was_paid_and_its_part_of_the_charge() -> None:
    made = event(3, payee_currency="KES", payee_amount_minor=49_500)
    made.payment.outcome.payee_fee_minor, made.payment.payment.reference = 500, "ACC 12"
    paid, received = both(made)
    assert "Ksh500.00 sent to JOHN DOE for account ACC 12" in paid
    assert "Ksh500.00 received from WANJIKU 0712000001 for ACC 12" in received  # as the bill says
    assert received.endswith("Transaction cost, Ksh5.00.")


def test_an_agent_reads_the_cash_that_changes_hands_and_the_commission_apart() -> None:
    got = {"payee_currency": "KES", "payee_amount_minor": 50_800}  # with the commission
    withdrawn = event(8, payee="20001", **got)
    redeemed = event(11, payee="20001", payer_name="Vouchers", **got)
    deposited = event(7)
    for made in (withdrawn, redeemed, deposited):
        made.payment.outcome.commission_minor = 800
    redeemed.payment.payment.payer_msisdn, deposited.payment.outcome.fee_minor = "", 0
    customer, agent = both(withdrawn)
    assert "commission" not in customer
    assert "Pay out Ksh500.00 to WANJIKU 0712000001. New" in agent
    (voucher,) = both(redeemed)
    assert "Pay out Ksh500.00 in cash for the voucher. New" in voucher
    cash_in, customer = both(deposited)
    assert "commission" not in customer
    assert all(text.endswith("Your commission, Ksh8.00.") for text in (agent, voucher, cash_in))


def test_who_is_asked_for_money_reads_what_to_dial() -> None:
    asked = feed_pb2.Event(position=7, offset=2, timestamp_ns=MADE_NS)
    request = asked.pay_request.request
    request.merchant_name, request.payer_msisdn, request.currency = "Mama Mboga", "254712000001", "KES"
    request.amount_minor, request.number = 30_000, 4
    back = event(12, state="HELD", status="reversal_is_reserved", return_number=417)
    with_code = Style(service_code="*384*100#")
    (told,) = messages_of(asked, SmsFormatters(WORDS_OF, with_code))
    assert told.text == (
        "Mama Mboga asks you to pay Ksh300.00. Pay only what you have ordered. To pay, dial *384*100*9*3*4#."
    )
    assert (
        "To accept or dispute, dial *384*100*9*2*417#." in messages_of(back, SmsFormatters(WORDS_OF, with_code))[0].text
    )
    assert "dial" not in "".join(
        sms.text for made in (asked, back) for sms in messages_of(made, SmsFormatters(WORDS_OF, STYLE))
    )
    for code in ("9*3*4", "9*2*417"):
        tail = code.split("*")
        assert dialled_inputs(tail, KES) == tuple(tail)
        assert dialled_inputs([*tail, "2468"], KES) is None  # the PIN comes next


@pytest.mark.parametrize("change", [1, 2, 3])
def test_the_owner_hears_that_the_account_was_changed(change: int) -> None:
    for language in LANGUAGES:
        made = feed_pb2.Event(position=7, offset=2, timestamp_ns=MADE_NS)
        made.account.change, made.account.language = change, language  # type: ignore[assignment]
        assert messages_of(made, SmsFormatters(WORDS_OF, STYLE)) == []  # without a phone
        made.account.msisdn = "254712000001"
        (told,) = messages_of(made, SmsFormatters(WORDS_OF, STYLE))
        assert "Kibubu" in told.text
        assert "{" not in told.text
        assert length(told.text) < TEXT_SEPTETS_MAX


def test_an_agent_whose_float_runs_out_hears_of_it_in_time() -> None:
    low, enough = event(7), event(7, payer_available_minor=50_000)
    low.payment.payer_available_minor = 49_999
    assert both(low)[0].endswith("Float is low.")
    assert "float is too low" in both(event(7, state="REFUSED", status="insufficient_funds"))[0]
    assert "float" not in both(event(7, state="REFUSED", status="day_limit_exceeded", payer_available_minor=0))[0]
    assert "float" not in "".join((*both(enough), both(low)[1])).lower()


def test_numbers_and_money_as_at_home() -> None:
    writer = SmsFormatter(WORDS_OF, STYLE, "en", "KES")
    assert [writer.number(n) for n in ("254712000001", "255712000001", "123456", "", "99999999999999")] == [
        "0712000001", "+255712000001", "123456", "", "99999999999999",
    ]  # fmt: skip
    assert [money(m, c) for m, c in ((5, "KES"), (123_456_789, "NGN"), (-150, "ZAR"))] == [
        "Ksh0.05", "NGN 1,234,567.89", "-R1.50",
    ]  # fmt: skip


def test_the_longest_name_and_one_letter_more() -> None:
    name = "Z" * NAME_SEPTETS_MAX
    assert f" {name} " in both(event(payer_name=name))[1]
    assert f" {name[:-2]}.. " in both(event(payer_name=name + "Z"))[1]


def test_the_longest_text_and_one_letter_more() -> None:
    def text(brand_letters: int) -> str:
        return messages_of(event(), SmsFormatters(WORDS_OF, Style(brand="Z" * brand_letters, grammar=MPESA)))[0].text

    room = TEXT_SEPTETS_MAX - length(text(1)) + 1
    assert length(text(room)) == length(text(room + 1)) == TEXT_SEPTETS_MAX
    assert text(room).endswith("Ksh7.00.")
    assert text(room + 1).endswith("..")


def test_both_know_by_when_a_reversal_is_decided_and_how_it_ended() -> None:
    asked = event(12, state="HELD", return_number=417, decide_by_time_ns=MADE_NS + 3 * DAY_NS)
    assert both(asked, WITH_NUMBERS) == [
        "SG632NMUAB JOHN DOE says Ksh500.00 was sent by mistake. It is on hold. We will decide by 9/7."
        " To accept or dispute, dial *384*100*9*2*417#.",
        "SG632NMUAB Reversal request received. Ksh500.00 sent to WANJIKU is on hold. We will decide by 9/7.",
    ]
    assert both(disputed(asked)) == [
        "SG632NMUAB You disputed the reversal of Ksh500.00 from JOHN DOE. It stays on hold. We will decide by 9/7.",
        "SG632NMUAB WANJIKU disputes the reversal of Ksh500.00. It stays on hold. We will decide by 9/7.",
    ]
    for state in ("CANCELLED", "EXPIRED"):
        kept, lost = both(event(12, state=state), WITH_NUMBERS)
        assert kept.startswith("SG632NMUAB You keep Ksh500.00 from JOHN DOE. It is no longer on hold.")
        assert lost == "SG632NMUAB Ksh500.00 that you sent to WANJIKU was not reversed. Call us: 234."
    given, with_the_fee = both(event(12, state="RELEASED", payee_amount_minor=50_700))
    assert "Ksh500.00 was returned to JOHN DOE" in given
    assert "Ksh507.00 was returned to you" in with_the_fee


def test_a_voucher_s_sender_reads_where_its_secret_is_and_nobody_the_secret() -> None:
    made = event(6, state="HELD", payee="254799000001")
    made.payment.outcome.voucher_secret = "807439"
    sender, receiver = both(made, WITH_NUMBERS)
    assert "For the withdrawal code, dial *384*100*9*9#." in sender
    assert "807439" not in sender + receiver


def test_a_payment_that_waits_for_an_answer_says_what_to_dial() -> None:
    assert both(event(state="CHALLENGED"), WITH_NUMBERS) == [
        "Ksh500.00 to JOHN DOE is not paid yet. To continue, dial *384*100# and answer. If a stranger told you to pay,"
        " do not."
    ]


def test_the_number_stands_for_a_name_that_says_nothing() -> None:
    assert "Ksh500.00 from 0712000001 on " in both(event(payer_name="王小明"))[1]
    airtime = event(4, state="CANCELLED", payee="254712000003")
    airtime.payment.outcome.payee_name = "KES/airtime"
    assert "Ksh500.00 to 0712000003 was not completed" in both(airtime)[0]


def test_each_reads_the_time_of_the_own_country() -> None:
    to_lagos = event(14, payee_currency="NGN", payee_amount_minor=600_000, payee_msisdn="2348031234567")
    midnight_ns = 1_720_306_800 * 10**9  # 2024-07-06 23:00 UTC

    def times(timestamp_ns: int, style: Style = STYLE) -> list[str]:
        to_lagos.timestamp_ns = timestamp_ns
        return re.findall(r" on (.*?M)\.", "".join(both(to_lagos, style)))

    assert times(midnight_ns - 1) == ["7/7/24 at 1:59 AM", "6/7/24 at 11:59 PM"]
    assert times(midnight_ns) == ["7/7/24 at 2:00 AM", "7/7/24 at 12:00 AM"]
    assert times(midnight_ns, Style(clock=Clock(0))) == ["6/7/24 at 11:00 PM"] * 2
