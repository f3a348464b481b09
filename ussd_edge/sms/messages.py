"""This module turns an event of the change feed into SMS messages, without any I/O.

Receipts can have M-PESA's format, for bookkeeping programs that parse it. Those programs read English only.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import cache, partial
from string import ascii_lowercase

from google.protobuf.descriptor import Descriptor
from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2

from kibubu_client.currencies import currency_of
from kibubu_client.taxes import Taxes
from ussd_edge.limits import REQUEST_REFERENCE_SEPTETS_MAX
from ussd_edge.menu.fields import language_of_number
from ussd_edge.menu.journeys import CHECK_ID, RETURN_A_PAYMENT, STOP_A_PAYMENT, VOUCHER_SECRET
from ussd_edge.menu.orders import OF_SAVINGS, OUTGOING
from ussd_edge.menu.payment_texts import partner_name
from ussd_edge.septets import abridged, length, shortened, to_gsm
from ussd_edge.sms import notices, sentences
from ussd_edge.sms.formatting import MPESA, SmsFormatter, SmsFormatters, is_within, joined, money, readable, with_taxes
from ussd_edge.sms.interface import Sms
from ussd_edge.sms.limits import ONE_SMS_SEPTETS_MAX, TEXT_SEPTETS_MAX
from ussd_edge.sms.sentences import INCOMING_KIND, Party, parties_of, parties_of_dispute
from ussd_edge.sms.shard_assignment import EVERYTHING, ShardAssignment

# These receipts have M-PESA's format, for bookkeeping programs that parse it. They read English only.
#
# The missing spaces and the irregular full stops are M-PESA's, and strict parsers require them.

_MPESA_BALANCE = "New {brand} balance is {balance}."
_MPESA_SENT = "{receipt} Confirmed. {amount} sent to {name} {number} on {date} at {time}. " + _MPESA_BALANCE
_MPESA_RECEIVED = (
    "{receipt} Confirmed. You have received {amount} from {name} {number} on {date} at {time} " + _MPESA_BALANCE
)
_MPESA_AIRTIME = "{receipt} confirmed.You bought {amount} of airtime"
_MPESA_RECEIPTS = {
    sentences.SENT: _MPESA_SENT,
    sentences.RECEIVED: _MPESA_RECEIVED,
    sentences.PAID: "{receipt} Confirmed. {amount} paid to {name}. on {date} at {time}." + _MPESA_BALANCE,
    sentences.BILL: (
        "{receipt} Confirmed. {amount} sent to {name} for account {reference} on {date} at {time} " + _MPESA_BALANCE
    ),
    sentences.AIRTIME: _MPESA_AIRTIME + " on {date} at {time}." + _MPESA_BALANCE,
    sentences.AIRTIME_FOR: _MPESA_AIRTIME + " for {number} on {date} at {time}." + _MPESA_BALANCE,
    sentences.WITHDRAWN: "{receipt} Confirmed.on {date} at {time}Withdraw {amount} from {number} - {name} "
    + _MPESA_BALANCE,
    sentences.DEPOSITED: "{receipt} Confirmed. On {date} at {time} Give {amount} cash to {name} " + _MPESA_BALANCE,
    # Few programs know M-PESA's wording for these, but all of them parse money sent and money received.
    sentences.RETURNED: _MPESA_SENT,
    sentences.GOT_BACK: _MPESA_RECEIVED,
    sentences.FLOAT: _MPESA_SENT,
    sentences.COLLECTED: _MPESA_SENT.replace("{name}", "VOUCHER"),  # some programs want a name before the number
    sentences.VOUCHER_CREDITED: _MPESA_RECEIVED.replace("{name} {number}", "VOUCHER"),
    sentences.SENT_ABROAD: _MPESA_SENT,
    sentences.BILL_RECEIVED: _MPESA_RECEIVED,
}
# Details that the format has no place for go at the end, where parsers skip M-PESA's advertisements.
_MPESA_REMARKS = {
    sentences.RETURNED: "This payment was a return.",
    sentences.GOT_BACK: "This payment was a return.",
    sentences.COLLECTED: "The voucher was collected.",
    sentences.SENT_ABROAD: "The receiver gets {gets}.",
    sentences.BILL_RECEIVED: "Account Number {reference}",
}


_Owes = Callable[[str, int | None], bool]  # takes the party and the account
_ABROAD = payments_pb2.PAYMENT_KIND_REMITTANCE
FOR_A_NUMBER = (payments_pb2.PAYMENT_KIND_BUY_AIRTIME, payments_pb2.PAYMENT_KIND_SEND_TO_UNREGISTERED)
AS_TYPED = (  # these kinds show the payee's number as it was typed
    payments_pb2.PAYMENT_KIND_PAY_TILL, payments_pb2.PAYMENT_KIND_PAY_BILL, payments_pb2.PAYMENT_KIND_CASH_OUT,
    payments_pb2.PAYMENT_KIND_AGENT_FLOAT, *FOR_A_NUMBER,
)  # fmt: skip
TO_A_MERCHANT = (
    payments_pb2.PAYMENT_KIND_PAY_TILL, payments_pb2.PAYMENT_KIND_PAY_BILL, payments_pb2.PAYMENT_KIND_PAY_REQUEST,
)  # fmt: skip
_RETURNS = (payments_pb2.PAYMENT_KIND_REVERSAL, payments_pb2.PAYMENT_KIND_REFUND)
_ACCOUNT_FIELDS = ("account_number", "payer_account", "payee_account")
_SENDER_DIGITS_MAX = 15
_UNDECIDED = (sentences.REVERSAL_ASKED_OF_YOU, sentences.REVERSAL_REQUESTED, sentences.YOU_DISPUTE, sentences.DISPUTED)
_REFUSED = frozenset({
    sentences.FAILED, sentences.INSUFFICIENT, sentences.OVER_DAY, sentences.OVER_WEEK, sentences.OVER_MONTH,
    sentences.OVER_BALANCE,
})  # fmt: skip
_TO_A_PERSON = (
    payments_pb2.PAYMENT_KIND_SEND_MONEY, payments_pb2.PAYMENT_KIND_CASH_IN, payments_pb2.PAYMENT_KIND_MERCHANT_PAYOUT,
    _ABROAD,
)  # fmt: skip


def messages_of(event: feed_pb2.Event, writers: SmsFormatters, share: ShardAssignment = EVERYTHING) -> list[Sms]:
    """Return the messages to an event's parties, the payer's first. A party without a phone gets none."""
    place, made_ns = (event.position, event.offset), event.timestamp_ns
    return [
        Sms(f"{place[0]}.{place[1]}.{party}", msisdn, cut(text), made_ns, 0, _accounts_in(event))
        for party, msisdn, text in _addressed(event, writers, partial(share.owes, place))
        if msisdn and text
    ]


def _accounts_in(event: feed_pb2.Event) -> tuple[int, ...]:
    """Return the accounts whose holders receive an event's messages or are named in them."""
    what = event.WhichOneof("what")
    details = event.copy.original.payment if what == "copy" else getattr(event, what or "")
    return tuple([number for name in _account_fields(details.DESCRIPTOR) if (number := getattr(details, name))])


@cache
def _account_fields(message: Descriptor) -> list[str]:
    """Return the account fields that a message type has, because asking for a missing field is slow."""
    return [name for name in _ACCOUNT_FIELDS if name in message.fields_by_name]


def cut(text: str) -> str:
    return text if is_within(text, TEXT_SEPTETS_MAX) else shortened(text, TEXT_SEPTETS_MAX)


def _addressed(event: feed_pb2.Event, writers: SmsFormatters, owes: _Owes) -> Iterator[tuple[str, str, str]]:
    """Yield the party, the phone number and the text of each message."""
    what = event.WhichOneof("what")
    if what == "dispute" or (what == "payment" and not event.payment.outcome.duplicate):
        details, sides = (event.dispute, parties_of_dispute) if what == "dispute" else (event.payment, parties_of)
        has_wait = details.outcome.wait_until_ns > 0
        for side in sides(details):
            if side.sentence and side.msisdn and owes(side.name, _account_of(details, side)):
                yield side.name, side.msisdn, _text(details, event.timestamp_ns, side, _writer(details, side, writers))
            if has_wait and side.sentence not in ("", sentences.WAITING):
                yield from _of_wait(details, side, writers, owes)
    elif what == "copy":
        details = event.copy.original.payment
        for side in parties_of(details):
            if side.name == event.copy.party and side.sentence and owes(side.name, _account_of(details, side)):
                writer = _writer(details, side, writers)
                text = _text(details, event.copy.original.timestamp_ns, side, writer)
                # so that nobody mistakes it for a second payment
                yield side.name, side.msisdn, joined(writer.say(sentences.COPY), text)
    elif what == "standing_order" and owes("owner", event.standing_order.account_number):
        writer = writers[event.standing_order.language, event.standing_order.order.terms.currency]
        yield "owner", event.standing_order.msisdn, notices.of_standing_order(event.standing_order, writer)
    elif what == "manual_debit":
        yield from _of_manual_debit(event, writers, owes)
    elif what == "pay_request":
        asked, request = event.pay_request, event.pay_request.request
        if owes("payer", asked.payer_account if asked.HasField("payer_account") else None):
            writer = writers[asked.payer_language, request.currency]
            yield "payer", request.payer_msisdn, notices.requested(request, writer)
    elif what == "savings" and owes("owner", event.savings.account_number):
        writer = writers[event.savings.language, event.savings.currency]
        yield "owner", event.savings.msisdn, sentences.savings_notice(event.savings, writer)
    elif what == "token":
        writer = writers[event.token.payer_language, event.token.currency]
        for letter, text in zip(ascii_lowercase, notices.of_tokens(event.token, writer), strict=False):
            if owes(party := f"token_{letter}", event.token.payer_account):  # nodes accept no digit in a party's name
                yield party, event.token.payer_msisdn, text
    elif what == "overdraft" and owes("owner", event.overdraft.account_number):
        writer = writers[event.overdraft.language, event.overdraft.currency]
        yield "owner", event.overdraft.msisdn, notices.of_overdraft(event.overdraft, writer)
    elif what == "fraud_report" and owes("owner", event.fraud_report.account_number):
        writer = writers[event.fraud_report.language, event.fraud_report.currency]
        yield "owner", event.fraud_report.msisdn, notices.of_fraud_report(event.fraud_report, writer)
    elif what == "consent" and owes("owner", event.consent.account_number or None):
        writer = writers[event.consent.language, event.consent.consent.currency]
        yield "owner", event.consent.msisdn, notices.of_consent(event.consent.consent, writer)
    elif what in ("account", "customer"):
        account = event.account if what == "account" else event.customer
        if owes("owner", account.account_number):
            writer = writers[account.language, account.currency]
            yield "owner", account.msisdn, notices.changed(account, event.timestamp_ns, writer)


def _of_wait(
    details: feed_pb2.PaymentEvent, side: Party, writers: SmsFormatters, owes: _Owes
) -> Iterator[tuple[str, str, str]]:
    """Yield a message that follows the receipt, which has no room for the wait and which programs parse."""
    if side.msisdn and owes(party := f"{side.name}_wait", _account_of(details, side)):
        writer = _writer(details, side, writers)
        sentence = sentences.THEY_MUST_WAIT if side.is_payer else sentences.YOU_MUST_WAIT
        until = writer.end_of_wait(details.outcome.wait_until_ns)
        yield party, side.msisdn, writer.say(sentence, until=until, **_fields(details, side, writer))


def _of_manual_debit(event: feed_pb2.Event, writers: SmsFormatters, owes: _Owes) -> Iterator[tuple[str, str, str]]:
    details, payment = event.manual_debit, event.manual_debit.payment
    debited = sentences.TAKEN_BACK if details.is_reversed else sentences.DEBITED
    for party, account, msisdn, language, sentence, available_minor in (
        ("payer", details.payer_account, payment.payer_msisdn, details.payer_language, debited,
         details.payer_available_minor),
        ("payee", details.payee_account, details.payee_msisdn, details.payee_language, sentences.CREDITED,
         details.payee_available_minor),
    ):  # fmt: skip
        if msisdn and owes(party, account):
            writer = writers[language, payment.currency]
            fields = {"receipt": details.outcome.receipt, "amount": writer.money(payment.amount_minor)}
            news = writer.say(sentence, **fields, **writer.moment(event.timestamp_ns))
            if party == "payer":
                news = _with_savings(news, details, writer)
            balance = writer.say(sentences.SHORT_ENDING.balance, balance=writer.money(available_minor))
            yield party, msisdn, joined(news, balance, writer.where_to_get_help)


def _with_savings(text: str, details: feed_pb2.PaymentEvent, writer: SmsFormatter) -> str:
    minor = details.from_savings_minor
    return joined(text, writer.say(sentences.FROM_SAVINGS, amount=writer.money(minor))) if minor else text


def _account_of(details: feed_pb2.PaymentEvent, side: Party) -> int:
    return details.payer_account if side.is_payer else details.payee_account


def _crosses_border(details: feed_pb2.PaymentEvent) -> bool:
    """Return whether the payment is a remittance, or the reversal of one."""
    return details.payment.kind == _ABROAD or details.payee_currency not in ("", details.payment.currency)


def _writer(details: feed_pb2.PaymentEvent, side: Party, writers: SmsFormatters) -> SmsFormatter:
    """Return the writer for a party. A recipient abroad who has chosen no language gets that country's default."""
    payment = details.payment
    if side.is_payer or not _crosses_border(details):
        return writers[side.language, payment.currency]
    language = side.language if side.language in writers.words_of else language_of_number(side.msisdn)
    return writers[language, details.payee_currency]


def _text(details: feed_pb2.PaymentEvent, timestamp_ns: int, side: Party, writer: SmsFormatter) -> str:
    fields, news = _fields(details, side, writer), side.sentence
    is_for_programs = writer.style.grammar == MPESA and writer.language == "en"
    if is_for_programs and news in _MPESA_RECEIPTS:
        text = _mpesa_receipt(details, side, {**fields, **writer.moment(timestamp_ns)}, writer)
        return _with_savings(text, details, writer) if news == sentences.RETURNED else text
    is_a_deposit = details.payment.kind == payments_pb2.PAYMENT_KIND_CASH_IN and side.is_payer
    return with_ending(
        writer, news, fields, timestamp_ns, side.available_minor, side.fee_minor, side.taxes, side.commission_minor,
        is_low=is_a_deposit and _is_short(details, side), keeps_full_ending=is_for_programs,
        more=joined(*_after_the_news(details, side, writer)),
    )  # fmt: skip


def with_ending(
    writer: SmsFormatter, news: str, fields: dict[str, str], made_ns: int, available_minor: int | None, fee_minor: int,
    taxes: Taxes, commission_minor: int, *, is_low: bool, keeps_full_ending: bool = False, more: str = "",
) -> str:  # fmt: skip
    """Return the sentence `news` and the text `more`, followed by the balance, fee, commission and float warning.

    The ending is shortened if the message would otherwise have a second part, which doubles its price.
    """
    currency, wanted = writer.currency, (available_minor is not None, fee_minor != 0, commission_minor != 0, is_low)
    say = partial(_say_with_more, writer, more) if more else writer.say_all
    fields.update(writer.moment(made_ns))
    if available_minor is not None:
        fields["balance"] = money(available_minor, currency)
    if fee_minor:
        fields["fee"] = money(fee_minor, currency)
    if commission_minor:
        fields["commission"] = money(commission_minor, currency)
    if taxes:
        short = _sentences(news, sentences.SHORT_ENDING, wanted)  # the third is the fee
        return cut(with_taxes(writer, say(short[:3], fields), taxes, writer.say_all(short[3:], fields)))
    full = say(_sentences(news, sentences.FULL_ENDING, wanted), fields)
    if is_within(full, ONE_SMS_SEPTETS_MAX):
        return full
    may_fit = len(full) <= ONE_SMS_SEPTETS_MAX or not full.isascii()  # combining accents may merge with their letters
    if keeps_full_ending or (may_fit and length(to_gsm(full)) <= ONE_SMS_SEPTETS_MAX):
        return cut(full)
    return cut(say(_sentences(news, sentences.SHORT_ENDING, wanted), fields))


def _say_with_more(writer: SmsFormatter, more: str, said: tuple[str, ...], fields: dict[str, str]) -> str:
    return joined(writer.say_all(said[:1], fields), more, writer.say_all(said[1:], fields))


@cache
def _sentences(news: str, ending: sentences.Ending, wanted: tuple[bool, ...]) -> tuple[str, ...]:
    return (news, *(sentence for sentence, is_wanted in zip(ending, wanted, strict=True) if is_wanted))


def _mpesa_receipt(details: feed_pb2.PaymentEvent, side: Party, fields: Mapping[str, str], writer: SmsFormatter) -> str:
    balance = writer.money(side.available_minor or 0)
    parts = [writer.say(_MPESA_RECEIPTS[side.sentence], balance=balance, **fields)]
    if side.is_payer or side.fee_minor:
        parts.append(f"Transaction cost, {writer.money(side.fee_minor)}.")
    if side.is_payer and details.HasField("payer_can_send_today_minor"):
        left = currency_of(writer.currency).plain(details.payer_can_send_today_minor)
        parts.append(f"Amount you can transact within the day is {left}.")
    parts.append(writer.say(_MPESA_REMARKS.get(side.sentence, ""), **fields))
    if side.taxes:  # They come last, because programs expect M-PESA's sentences in an unbroken row.
        return with_taxes(writer, joined(*parts, f"Fee {writer.money(side.fee_minor)}."), side.taxes, "")
    return joined(*parts)


def _fields(details: feed_pb2.PaymentEvent, side: Party, writer: SmsFormatter) -> dict[str, str]:
    payment, is_payer = details.payment, side.is_payer
    kind: int = payment.kind
    name = readable(details.outcome.payee_name if is_payer else details.payer_name)
    if side.sentence in _REFUSED and kind in _TO_A_PERSON:
        name = ""  # otherwise, payments that fail on purpose would evade the limit on name look-ups
    digits = _payee_number(details) if is_payer else payment.payer_msisdn
    business = details.payee_business_number if is_payer else payment.payer  # shown instead of its private phone
    number = business or (f"+{digits}" if _crosses_border(details) else writer.number(digits))
    # A business that returns a payment must not learn the number that the payment's own SMS has masked.
    if not business and (kind in _RETURNS and payment.payer if is_payer else kind in TO_A_MERCHANT):
        number = writer.for_merchant(number)
    # the ledger's payee is one of the operator's accounts
    is_for_a_number = is_payer and kind in FOR_A_NUMBER
    is_request = kind == payments_pb2.PAYMENT_KIND_PAY_REQUEST
    fields = {
        "receipt": details.outcome.receipt,
        "amount": writer.money(_amount_minor(details, side)),
        "name": number if is_for_a_number else name or number,
        "number": number if name or is_for_a_number else "",
        "reference": abridged(payment.reference, REQUEST_REFERENCE_SEPTETS_MAX) if is_request else payment.reference,
        "left": writer.money(details.payer_left_today_minor),
        "gets": money(details.payee_amount_minor, details.payee_currency or payment.currency),
        "help": writer.where_to_get_help,
    }
    if side.sentence == sentences.WAITING:
        fields["until"] = writer.end_of_wait(details.outcome.wait_until_ns)
    if kind in OF_SAVINGS:
        fields["saved"] = writer.money(details.payee_available_minor)
    elif kind in OUTGOING:
        fields |= _of_outgoing(details, side, writer)
    elif kind == INCOMING_KIND:
        fields |= _of_incoming(details, writer)
    return fields


def _of_outgoing(details: feed_pb2.PaymentEvent, side: Party, writer: SmsFormatter) -> dict[str, str]:
    payment, outcome = details.payment, details.outcome
    institution = readable(outcome.institution_name)
    # The holder's name is left out of a refusal, for the same reason as a customer's name.
    is_named = side.sentence not in _REFUSED and payment.kind != payments_pb2.PAYMENT_KIND_PAY_UTILITY
    holder = partner_name(outcome.payee_name) if is_named and outcome.payee_name != payment.payee else ""
    currency = outcome.payee_currency or payment.currency
    number = writer.number(payment.payee) if currency == payment.currency else f"+{payment.payee}"
    return {
        "name": holder or institution or payment.payee,
        "number": number,
        "reference": payment.payee,
        "gets": money(outcome.payee_amount_minor, currency),
    }


def _of_incoming(details: feed_pb2.PaymentEvent, writer: SmsFormatter) -> dict[str, str]:
    """Return the sender, whose name and number come from the partner. Only the end of a long number is shown."""
    name = partner_name(details.payer_name) or readable(details.outcome.institution_name)
    number = "".join(filter(str.isalnum, to_gsm(details.payment.payer)))
    if len(number) > _SENDER_DIGITS_MAX:
        return {"name": name, "number": f"..{number[-4:]}"}
    number = writer.number(number)
    return {"name": name, "number": writer.for_merchant(number) if details.payee_business_number else number}


def _amount_minor(details: feed_pb2.PaymentEvent, side: Party) -> int:
    """Return the amount that a party's message shows.

    Within a country both parties see the same amount, without fee or commission, except that a refunded fee is
    included.
    """
    amount_minor = details.outcome.amount_minor or details.payment.amount_minor
    if not side.is_payer and _crosses_border(details):
        return details.payee_amount_minor
    return max(amount_minor, details.payee_amount_minor) if side.sentence == sentences.GOT_BACK else amount_minor


def _payee_number(details: feed_pb2.PaymentEvent) -> str:
    as_typed = details.payment.kind in AS_TYPED
    return details.payment.payee if as_typed or not details.payee_msisdn else details.payee_msisdn


def _after_the_news(details: feed_pb2.PaymentEvent, side: Party, writer: SmsFormatter) -> Iterator[str]:
    if side.sentence == sentences.WAITING:
        to_cancel = writer.dial(sentences.TO_CANCEL, STOP_A_PAYMENT)
        yield to_cancel or writer.say(sentences.TO_CANCEL, code=writer.style.brand)
    if side.sentence in _UNDECIDED:
        decide_by_ns = details.decide_by_time_ns  # 0 from an older node
        sentence = sentences.DECIDED_BY if decide_by_ns else sentences.SMS_WILL_FOLLOW
        yield writer.say(sentence, **writer.moment(decide_by_ns))
    if side.sentence == sentences.REVERSAL_ASKED_OF_YOU:
        yield writer.dial(sentences.TO_ANSWER, RETURN_A_PAYMENT, str(details.return_number))
    if side.sentence == sentences.CHECK_ID:
        yield writer.dial(sentences.TO_CHECK_ID, CHECK_ID, details.payment.payer_msisdn)
    # never the withdrawal code itself: with the receipt, the SMS would be worth cash
    if side.sentence == sentences.VOUCHER:
        yield writer.dial(sentences.TO_SEE_THE_SECRET, VOUCHER_SECRET)
    if side.sentence == sentences.RETURNED:
        yield _with_savings("", details, writer)


def _is_short(details: feed_pb2.PaymentEvent, side: Party) -> bool:
    has_less = side.available_minor is not None and side.available_minor < _amount_minor(details, side)
    return has_less or details.outcome.status_name == "insufficient_funds"
