"""Provides the calls that prepare a payment to a biller, a bank or another provider. `pay` then makes it."""

from __future__ import annotations

from collections import Counter
from functools import cached_property

from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1 import rails_pb2

from kibubu_client.calls import Calls
from kibubu_client.errors import NotAppliedError

LOOKUP_S_MAX = 6.0  # longer than the leader waits for a partner
# A connection carries 1,024 calls at once. Look-ups at a partner that hangs must leave room for all other calls.
LOOKUPS_MAX, LOOKUPS_OF_INSTITUTION_MAX = 600, 150


class DestinationCalls(Calls):
    async def institutions(self, currency: str) -> rails_pb2.ListInstitutionsResponse:
        """Return the billers, banks and other providers that can be paid now, and whether airtime is sold."""
        request = rails_pb2.ListInstitutionsRequest(currency=currency)
        # Every node answers this call, so a hedged attempt would make the client take a follower for the leader.
        return await self._call(request, rails_pb2.ListInstitutionsResponse, waits=True)

    async def products(self, currency: str) -> frozenset[str]:
        """Return the optional products that are configured for this currency, such as "savings"."""
        return frozenset((await self.list_products(currency)).products)

    async def list_products(self, currency: str) -> payments_pb2.ListProductsResponse:
        """Return the configured products, and the products and payment kinds that are closed to new business."""
        request = payments_pb2.ListProductsRequest(currency=currency)
        return await self._call(request, payments_pb2.ListProductsResponse)

    async def quote_outgoing(self, payment: payments_pb2.Payment) -> payments_pb2.QuotePaymentResponse:
        """Return a quote with the recipient's name from the partner. Copy its `quote` into the payment."""
        waiting, institution = self._partner_lookups, payment.institution
        if waiting[institution] >= LOOKUPS_OF_INSTITUTION_MAX or waiting.total() >= LOOKUPS_MAX:
            raise NotAppliedError("too many look-ups are waiting for a partner; try again later")
        waiting[institution] += 1
        try:
            request = rails_pb2.QuoteOutgoingPaymentRequest(payment=payment)
            response = await self._call(
                request, rails_pb2.QuoteOutgoingPaymentResponse, waits=True, attempt_s_max=LOOKUP_S_MAX
            )
        finally:
            waiting -= Counter([institution])
        return response.quote

    @cached_property
    def _partner_lookups(self) -> Counter[str]:
        """Count the look-ups in flight, by institution."""
        return Counter()

    async def tokens(self, msisdn: str, currency: str) -> list[rails_pb2.Token]:
        """Return a customer's latest prepaid tokens, newest first."""
        request = rails_pb2.ListTokensRequest(msisdn=msisdn, currency=currency)
        return list((await self._call(request, rails_pb2.ListTokensResponse)).tokens)
