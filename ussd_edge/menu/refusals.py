"""This module maps each refusal status of the ledger to the sentence that the customer reads."""

from __future__ import annotations

from ussd_edge.menu import texts
from ussd_edge.menu.account_texts import with_waiting
from ussd_edge.menu.answers import NO_CASH, NOT_APPLIED, NOT_DELIVERED, PROCESSING, SESSION_LOST, Answer
from ussd_edge.menu.orders import OF_SAVINGS, OUTGOING, Kind, Order
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import Words

NO_SAVINGS = N_("You have no savings account. Choose Open savings first.")
_NOBODY = {
    Kind.SAVE: NO_SAVINGS,
    Kind.WITHDRAW_SAVINGS: NO_SAVINGS,
    Kind.LOCK_SAVINGS: N_("You have no lock that takes money. Choose Start a lock first."),
    Kind.SEND_MONEY: N_("{number} is not registered."),
    Kind.PAY_TILL: N_("Till number not found."),
    Kind.PAY_BILL: N_("Business number not found."),
    Kind.BUY_AIRTIME: N_("Airtime cannot be bought for this number."),
    Kind.CASH_OUT: N_("Agent number not found."),
    Kind.CASH_IN: N_("{number} is not registered."),
    Kind.AGENT_FLOAT: N_("Agent number not found."),
    Kind.MERCHANT_PAYOUT: N_("{number} is not registered."),
    Kind.SEND_TO_UNREGISTERED: N_("A voucher cannot be sent to this number."),
    Kind.REDEEM_VOUCHER: N_("There is no such voucher."),
    Kind.PAY_REQUEST: N_("This request cannot be paid."),
    Kind.REVERSAL: N_("Receipt number not found."),
    Kind.REFUND: N_("Receipt number not found."),
    Kind.REMITTANCE: N_("This number abroad is not registered."),
    Kind.PAY_UTILITY: N_("Meter or account number not found."),
    Kind.SEND_TO_WALLET: N_("{number} is not registered."),
    Kind.SEND_TO_BANK: N_("Bank account not found."),
    Kind.SETTLE_TO_BANK: N_("You have no registered bank account that can be paid. {care}"),
}
_OF_OUTGOING = {
    PROCESSING: N_("Your payment is being processed. The money is on hold. You will get an SMS."),
    "provider_refused": N_("The other provider refused or did not answer. Nothing was paid."),
}
REFUSED = {
    NOT_APPLIED: texts.BUSY,
    SESSION_LOST: texts.LOST,
    NO_CASH: N_("Cash is paid in whole amounts. Enter the amount without cents."),
    "payer_not_found": N_("This number has no {brand} account."),
    "payer_is_payee": N_("You cannot pay yourself."),
    "payer_closed": N_("Your account is closed."),
    "payer_frozen": N_("Your account is frozen. {care}"),
    "payee_is_no_customer": N_(
        "This number belongs to an agent or a business. Use Withdraw cash, Pay till or Pay bill."
    ),
    "operator_has_not_the_money": N_(
        "The payment failed on our side. Nothing was paid. Your balance is not the reason."
    ),
    "price_has_changed": N_("The price has changed. Nothing was paid."),
    "provider_refused": N_("The business did not accept it. Check what you entered."),
    "payee_closed": N_("This account cannot receive money."),
    "payee_frozen": N_("This account cannot receive money now."),
    "amount_outside_tariff": N_("This amount is outside the allowed range."),
    "amount_under_tier_minimum": N_("This amount is too small."),
    "amount_over_tier_maximum": N_("This amount is too large for one payment."),
    "day_limit_exceeded": N_("This exceeds your daily limit."),
    "own_limit_exceeded": N_("This exceeds your daily limit."),
    "week_limit_exceeded": N_("This exceeds your weekly limit."),
    "month_limit_exceeded": N_("This exceeds your monthly limit."),
    "cooling_off_limit_exceeded": N_("New SIM or PIN: your payments are limited for a few days."),
    "payee_balance_limit_exceeded": N_("This would exceed the recipient's balance limit."),
    "payer_dormant": N_("Your account is dormant. Change your PIN to use it again."),
    "pin_is_temporary": N_("Your PIN is temporary. Change it first."),
    "new_pin_too_easy": N_("PIN too easy. Avoid 1234, 0000 or a birth year."),
    "new_pin_is_the_old_one": N_("The new PIN must differ from the old one."),
    "tariff_missing": N_("This service is not available today."),
    "pin_not_set": N_("You have no PIN yet. {care}"),
    "pin_locked": N_("Your PIN is locked. {care}"),
    "cannot_be_blocked_here": N_("The account is NOT blocked. Get help now. {care}"),
    "blocked_already": N_("The account is already blocked. Nothing can be paid from it. {care}"),
    "pin_wrong_and_now_locked": N_("Wrong PIN. Your PIN is now locked. {care}"),
    "insufficient_funds": N_("Insufficient balance for this amount and its fee."),
    "payer_is_no_agent": N_("Only agents can do this."),
    "payer_is_no_merchant": N_("Only businesses can do this."),
    "agent_has_not_enough_float": N_("There is not enough float for this."),
    "original_not_found": N_("Receipt number not found."),
    "original_is_not_reversible": N_("This payment cannot be reversed. {care}"),
    "payer_is_no_party_of_the_original": N_("This payment is not yours."),
    "reversal_window_is_over": N_("It is too late to reverse this payment. {care}"),
    "reversals_exceed_original": N_("This exceeds what is left of the payment."),
    "receiver_has_not_the_money": N_("This money cannot be recovered by phone. {care}"),
    "reversal_is_reserved": N_("Reversal requested. The money is on hold until the recipient agrees or we decide."),
    "another_reversal_came_between": texts.BUSY,
    "payee_is_registered": N_("This number has an account. Use Send money."),
    "voucher_not_found": N_("There is no such voucher."),
    "voucher_secret_wrong": N_("Wrong withdrawal code. Do not pay out."),
    "voucher_locked": N_("Too many wrong withdrawal codes. The voucher is locked. {care}"),
    "voucher_already_redeemed": N_("This voucher is already paid out."),
    "voucher_expired": N_("This voucher has expired. The sender was refunded."),
    "request_not_found": N_("There is no such request."),
    "request_expired": N_("The request has expired. Nothing was paid."),
    "request_was_declined": N_("You declined this request. Nothing was paid."),
    "request_already_paid": N_("This request is already paid."),
    "rate_missing": N_("Money cannot be sent to this country now."),
    "amount_too_small_to_convert": N_("This amount is too small."),
    "refused_by_fraud_check": N_("Not paid, your money is safe. If somebody told you to pay, hang up. {only_care}"),
    "id_check_needed": N_("Show your ID to the agent. After the agent has checked it, withdraw again."),
    "id_check_not_asked": N_("No ID check is open. Ask the customer to try the withdrawal first."),
    "id_number_differs": N_("This is not the ID of this account. Do not pay out."),
    "id_check_locked": N_("Too many wrong ID numbers today. Do not pay out. {care}"),
    "question_has_expired": N_("The answer came too late. Nothing was paid. Please dial again."),
    "too_late_to_stop": N_("Too late: the money was sent. Request a reversal under {reversal_menu}. {care}"),
    "cannot_be_stopped": N_("This payment cannot be stopped. {care}"),
    "original_may_still_be_stopped": N_("This payment is still pending. It can still be stopped."),
    "was_stopped": N_("You stopped this payment. Nothing was paid."),
    "held_for_review": N_("Your payment is being checked. The money is on hold. You will get an SMS."),
    NOT_DELIVERED: N_("Your payment was not completed. The money is back in your account."),
    PROCESSING: N_("Your airtime is being processed. The money is on hold. You will get an SMS."),
    "same_payment_was_just_made": N_("You just made the same payment. It was not paid again."),
    "payee_is_abroad": N_("Money cannot be sent to this country now."),
    "voucher_cannot_be_paid_out": N_("This payment was stopped. Do not hand out cash. {care}"),
    "registration_not_offered": N_("An account cannot be opened from this phone. {care}"),
    "number_malformed": N_("Enter a mobile number of this country."),
    "number_has_account": N_("This number already has an account. Is it a new SIM? {care}"),
    "number_had_another_holder": N_(
        "This number belonged to someone else. Customer care must release it first. {care}"
    ),
    "name_malformed": N_("Enter at least two names, in letters."),
    "name_not_allowed": N_("This name cannot be registered. Enter the names on the ID."),
    "id_kind_not_taken": N_("We do not accept this type of ID."),
    "id_number_malformed": N_("Invalid ID number."),
    "birth_date_malformed": N_("Invalid date of birth."),
    "too_young": N_("A customer must be {years} or older."),
    "id_used_before": N_("This ID already has an account. {care}"),
    "too_many_registrations": N_("No more accounts can be opened today. Try tomorrow."),
    "id_number_wrong": N_("Wrong ID number. Tries left: {tries}."),
    "id_tries_used_up": N_("Too many wrong ID numbers. {care}"),
    "permit_not_valid": N_("That took too long. No PIN was set. Please dial again."),
    "reset_waits": N_("For your safety, wait until {until}. Then choose Forgot PIN again."),
    "reset_needs_customer_care": N_("Only customer care can reset your PIN. {care}"),
    "nothing_to_cancel": N_("There is nothing to cancel."),
}
# In these journeys the caller is the payee, so "your account" is the payee's. The payer's state is not disclosed.
WHEN_REDEEMING = {"payee_frozen": "payer_frozen", "payer_frozen": "voucher_cannot_be_paid_out"}
_WHEN_ASKING_BACK = {
    "payee_frozen": "payer_frozen",
    "payer_frozen": "original_is_not_reversible",
    "payer_closed": "original_is_not_reversible",
}
LIMITS = {  # used if the ledger reports the limit's value
    "agent_has_not_enough_float": N_("Insufficient float. You have {limit}."),
    "amount_under_tier_minimum": N_("Minimum amount is {limit}."),
    "amount_over_tier_maximum": N_("Maximum amount is {limit}."),
    "day_limit_exceeded": N_("Your limit is {limit} a day. Today you can still pay {left}."),
    "own_limit_exceeded": N_("You chose a limit of {limit} in 24 hours. {left} is left."),
    "week_limit_exceeded": N_("Your limit is {limit} a week. Today you can still pay {left}."),
    "month_limit_exceeded": N_("Your limit is {limit} a month. Today you can still pay {left}."),
}
_REFUSED_OTHERWISE = N_("The request failed. Nothing was paid.")
_ALLOWANCE = N_("New SIM or PIN: until {until}, only {left} is left for cash and new payees.")
_WAITS = N_("For your safety, we will send this payment on {until}. To cancel it, choose {stop_menu}.")
_TOO_LITTLE = N_("Insufficient balance. You need {cost} with the fee and have {has}.")
SAY_IF_MONEY_MOVED = frozenset({
    SESSION_LOST, "held_for_review", "reversal_is_reserved", "refused_by_fraud_check", "request_already_paid",
    "voucher_already_redeemed", "same_payment_was_just_made", PROCESSING, NOT_DELIVERED,
})  # fmt: skip


def refused(words: Words, answer: Answer, order: Order | None = None) -> str:
    currency = words.currency
    if order is not None and answer.status == "insufficient_funds" and answer.has_minor is not None:
        cost_minor = (order.amount_minor or answer.amount_minor) + answer.fee_minor
        text = words.say(_TOO_LITTLE, has=currency.plain(answer.has_minor), cost=currency.plain(cost_minor))
        return with_waiting(words, text, answer)
    if answer.wait_until_ns and answer.status == PROCESSING:
        return words.say(_WAITS, until=words.end_of_wait(answer.wait_until_ns))
    return words.say(
        _sentence(answer, order), limit=currency.text(answer.limit_minor), left=currency.text(answer.left_minor),
        number=words.number(order.payee) if order else "", years=answer.age_years_min, tries=answer.tries_left,
        until=words.end_of_wait(answer.until_ns),
    )  # fmt: skip


def not_paid(words: Words, answer: Answer, order: Order) -> str:
    """Return the refusal of a payment after its PIN. It always says whether money moved."""
    says_so = answer.status in SAY_IF_MONEY_MOVED or texts.NOT_PAID in _sentence(answer, order)
    return refused(words, answer, order) + ("" if says_so else f" {words(texts.NOT_PAID)}")


def _sentence(answer: Answer, order: Order | None) -> str:
    status = answer.status
    if answer.asked_name and status in _WHEN_ASKING_BACK:
        return REFUSED[_WHEN_ASKING_BACK[status]]
    if order is not None:
        if status == "payee_not_found":
            return _NOBODY[order.kind]
        if status == "payer_not_found":
            return texts.NO_ACCOUNT
        if order.kind in OF_SAVINGS and status == "payee_balance_limit_exceeded":
            return N_("This would exceed your balance limit.")
        if order.kind in OUTGOING and status in _OF_OUTGOING:
            return _OF_OUTGOING[status]
        if order.kind is Kind.BUY_AIRTIME and status == "provider_refused":
            return _OF_OUTGOING[status]
        if order.kind is Kind.REDEEM_VOUCHER and status in WHEN_REDEEMING:
            return REFUSED[WHEN_REDEEMING[status]]
        if status == "amount_outside_tariff":
            is_too_little = order.amount_minor < answer.limit_minor
            status = "amount_under_tier_minimum" if is_too_little else "amount_over_tier_maximum"
    if answer.until_ns and status == "cooling_off_limit_exceeded":
        return _ALLOWANCE
    if answer.limit_minor and status in LIMITS:
        return LIMITS[status]
    return REFUSED.get(answer.status, _REFUSED_OTHERWISE)
