"""This module answers the menu's queries about mandates, account links and authorisation codes."""

from __future__ import annotations

from kibubu.consents.v1 import consents_pb2

from ussd_edge.ledger.phone_reader import PhoneReader
from ussd_edge.menu.answers import Answer, Consent
from ussd_edge.menu.asks import AskApproveConsent, AskConsents, AskEndConsent, AskOfConsent
from ussd_edge.step_ids import StepIds


async def answer(holder: PhoneReader, ids: StepIds, ask: AskOfConsent) -> Answer:
    client, msisdn, currency = holder.client, holder.msisdn, holder.currency
    match ask:
        case AskConsents():
            return Answer("ok", consents=tuple(map(_consent, await client.phone_consents(msisdn, currency))))
        case AskEndConsent(number):
            return Answer((await client.end_consent(msisdn, currency, number)).status_name)
        case AskApproveConsent(number, pin, step):
            request = consents_pb2.ApproveConsentRequest(
                request_id=ids.of(step, f"consent {number}"), msisdn=msisdn, currency=currency, number=number, pin=pin
            )
            response = await client.approve_consent(request)
            return Answer(response.status_name, tries_left=response.pin_tries_left, secret=response.code)


def _consent(listed: consents_pb2.PhoneConsent) -> Consent:
    terms = listed.terms
    return Consent(
        number=listed.number,
        name=listed.business_name,
        business_number=listed.business_number,
        waits=listed.state == consents_pb2.CONSENT_STATE_WAITING,
        is_code=listed.kind == consents_pb2.CONSENT_KIND_CODE,
        may_pull=terms.may_pull,
        may_push=terms.may_push,
        may_read=terms.may_read,
        amount_max_minor=terms.amount_max_minor,
        is_amount_exact=terms.is_amount_exact,
        payments_max=terms.payments_max,
        every_days=terms.frequency.days,
        every_months=terms.frequency.months,
        start_date=terms.start_date,
        end_date=terms.end_date,
        lifetime_s=terms.lifetime_s,
        first_due_date=listed.first_due_date,
    )
