"""This module answers the menu's queries about savings."""

from __future__ import annotations

from kibubu.savings.v1 import savings_pb2

from ussd_edge.ledger.phone_reader import PhoneReader
from ussd_edge.menu.answers import Answer, Savings, SavingsTerms
from ussd_edge.menu.asks import AskOfSavings, AskSavingsTerms
from ussd_edge.step_ids import StepIds


async def answer(holder: PhoneReader, ids: StepIds, ask: AskOfSavings) -> Answer:
    if isinstance(ask, AskSavingsTerms):
        terms = await holder.client.savings_terms(holder.currency)
        bands = tuple((one.from_minor, one.rate_bps) for one in terms.bands)
        locks = tuple((one.days, one.rate_bps) for one in terms.locks)
        return Answer("ok", savings_terms=SavingsTerms(terms.bank, bands, terms.withholding_tax_bps, locks))
    request = savings_pb2.ManageSavingsRequest(
        request_id=ids.of(ask.step, f"savings {ask.action} {ask.lock_days} {ask.target_minor}"), msisdn=holder.msisdn,
        currency=holder.currency, pin=ask.pin, lock_days=ask.lock_days,
        target_minor=ask.target_minor, action=savings_pb2.SavingsAction.Value(f"SAVINGS_ACTION_{ask.action}"),
    )  # fmt: skip
    response = await holder.client.manage_savings(request)
    found = response.savings
    savings = Savings(
        found.savings_account > 0, found.balance_minor - found.reserved_minor, found.declines_interest,
        found.locked_minor - found.locked_reserved_minor, found.target_minor, found.release_time_ns,
        found.reserved_minor + found.locked_reserved_minor,
    )  # fmt: skip
    return Answer(
        response.status_name, tries_left=response.pin_tries_left, savings=None if response.status else savings
    )
