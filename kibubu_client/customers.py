"""Provides the calls with which customers register, set PINs, report fraud, and manage their products.

The products are consents (mandates, account links and codes), savings and standing orders. A successful identity check
returns a permit, and each permit allows one PIN to be set.
"""

from __future__ import annotations

from kibubu.consents.v1 import consents_pb2
from kibubu.consents.v1.consents_pb2 import PhoneConsentResponse
from kibubu.customers.v1 import customers_pb2
from kibubu.customers.v1.customers_pb2 import CustomerResponse
from kibubu.fraud_reports.v1 import fraud_reports_pb2 as reports_pb2
from kibubu.savings.v1 import savings_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2 as orders_pb2

from kibubu_client.calls import Calls, rpc


class CustomerCalls(Calls):
    register = rpc(customers_pb2.RegisterRequest, CustomerResponse)
    check_pin = rpc(customers_pb2.CheckPinRequest, CustomerResponse)
    check_id_number = rpc(customers_pb2.CheckIdNumberRequest, CustomerResponse)
    set_pin = rpc(customers_pb2.SetPinRequest, CustomerResponse)
    cancel_registration_or_reset = rpc(customers_pb2.CancelRequest, CustomerResponse)
    record_id = rpc(customers_pb2.RecordIdRequest, CustomerResponse)
    registration = rpc(customers_pb2.GetRegistrationRequest, customers_pb2.GetRegistrationResponse)
    approve_consent = rpc(consents_pb2.ApproveConsentRequest, PhoneConsentResponse)
    manage_savings = rpc(savings_pb2.ManageSavingsRequest, savings_pb2.ManageSavingsResponse)
    quote_standing_order = rpc(orders_pb2.QuoteStandingOrderRequest, orders_pb2.StandingOrderResponse)
    create_standing_order = rpc(orders_pb2.CreateStandingOrderRequest, orders_pb2.StandingOrderResponse)
    standing_orders = rpc(orders_pb2.ListStandingOrdersRequest, orders_pb2.ListStandingOrdersResponse)

    async def standing(self, msisdn: str, currency: str) -> customers_pb2.Standing:
        request = customers_pb2.GetStandingRequest(msisdn=msisdn, currency=currency)
        return await self._call(request, customers_pb2.Standing)

    async def phone_consents(self, msisdn: str, currency: str) -> list[consents_pb2.PhoneConsent]:
        """Return this customer's pending and active consents, newest first."""
        request = consents_pb2.ListPhoneConsentsRequest(msisdn=msisdn, currency=currency)
        return list((await self._call(request, consents_pb2.ListPhoneConsentsResponse)).consents)

    async def end_consent(self, msisdn: str, currency: str, number: int) -> PhoneConsentResponse:
        """Decline a pending consent, or cancel an active one."""
        request = consents_pb2.EndConsentRequest(msisdn=msisdn, currency=currency, number=number)
        return await self._call(request, PhoneConsentResponse)

    async def report_fraud(self, request: reports_pb2.ReportFraudRequest) -> reports_pb2.ReportFraudResponse:
        """Secure the wallet, hold the disputed money and open a case."""
        return await self._call(request, reports_pb2.ReportFraudResponse)

    async def savings_terms(self, currency: str) -> savings_pb2.GetSavingsTermsResponse:
        request = savings_pb2.GetSavingsTermsRequest(currency=currency)
        return await self._call(request, savings_pb2.GetSavingsTermsResponse)

    async def change_standing_order(
        self, request: orders_pb2.ChangeStandingOrderRequest
    ) -> orders_pb2.StandingOrderResponse:
        """Approve, resume, pause or cancel an order."""
        return await self._call(request, orders_pb2.StandingOrderResponse)
