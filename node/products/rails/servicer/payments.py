"""The gRPC services on a partner payment's path: one for payers, and one for the connectors.

A payer prepares an outgoing payment. The connectors fetch outgoing payments and look-ups, and report incoming money.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.keys_pb2 import RIGHT_READ
from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.rails.v1 import rails_pb2_grpc

from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentKind
from node.products.rails.jobs import monitoring
from node.products.rails.jobs.claims import Claims
from node.products.rails.jobs.crediting import IncomingPayments
from node.products.rails.jobs.engine import BATCH_MAX, CLAIMS_MAX
from node.products.rails.jobs.reports import Reports
from node.products.rails.orders import OutgoingQuotes
from node.products.rails.records import destinations
from node.products.rails.rules import booking
from node.products.rails.rules.schedule import fill_claim
from node.products.rails.terms import Institution, Wallet, routes_of
from node.service.product import NodeParts, ProductServicer
from node.service.rpc.auth import role_of
from node.service.rpc.codec import check_count
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import leader_only
from node.service.rpc.roles import BUSINESS

PARTNERS_IN_CLAIM_MAX = 64
REPORT_WAIT_S = 1.5  # half of the time that a connector gives one call


class ConnectorServicer(ProductServicer, rails_pb2_grpc.ConnectorServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._claims, self._reports = parts.shared(Claims), parts.shared(Reports)
        self._lookups = parts.shared(OutgoingQuotes).lookups
        self._incoming = parts.shared(IncomingPayments)

    @leader_only
    async def ClaimPayments(self, request: pb.ClaimPaymentsRequest, context: Any) -> pb.ClaimPaymentsResponse:
        check_count("capacities", len(request.capacities), PARTNERS_IN_CLAIM_MAX)
        if (total := sum(one.sends_max + one.queries_max for one in request.capacities)) > CLAIMS_MAX:
            raise InvalidRequestError(f"capacities: at most {CLAIMS_MAX} payments in one call, is {total}")
        check_count("reports", len(request.reports), CLAIMS_MAX)
        if len(request.claim_id) not in (0, 16):
            raise InvalidRequestError(f"claim_id: must be empty or have 16 bytes, has {len(request.claim_id)}")
        claiming = self._claims.claim(request.capacities, request.claim_id.hex())
        reporting = self._try_report(request.reports)
        (sends, queries), is_reported = await asyncio.gather(claiming, reporting)
        # A retry may reach another node, and release 0.3.0 would refuse a larger call.
        batch_max = CLAIMS_MAX if self._view.store.rules >= ATOMIC_GROUPS else BATCH_MAX
        response = pb.ClaimPaymentsResponse(is_reported=is_reported, batch_max=batch_max)
        for action, standings in ((pb.ACTION_SEND, sends), (pb.ACTION_QUERY, queries)):
            for one in standings:
                fill_claim(response.claims.add(), self._view, one, action)
        return response

    async def _try_report(self, reports: Sequence[pb.Report]) -> bool:
        """Return whether the reports are recorded. A failure or delay must not lose the claims of the same call."""
        try:
            if reports:
                async with asyncio.timeout(REPORT_WAIT_S):
                    await self._reports.report(reports)
        except Exception:  # If the error persists, ReportOutcomes raises it.
            return False
        return True

    @leader_only
    async def ReportOutcomes(self, request: pb.ReportOutcomesRequest, context: Any) -> pb.ReportOutcomesResponse:
        check_count("reports", len(request.reports), CLAIMS_MAX)
        check_count("balances", len(request.balances), PARTNERS_IN_CLAIM_MAX)
        await monitoring.recording_balances(self._view, request.balances).commit(self._admission)
        standings = await self._reports.report(request.reports)
        return pb.ReportOutcomesResponse(
            states=[one.public_state if one is not None else pb.STATE_UNSPECIFIED for one in standings]
        )

    @leader_only
    async def RequestQueries(self, request: pb.RequestQueriesRequest, context: Any) -> pb.RequestQueriesResponse:
        check_count("queries", len(request.queries), BATCH_MAX)
        return pb.RequestQueriesResponse(found=await self._reports.request_queries(request.queries))

    @leader_only
    async def ClaimLookups(self, request: pb.ClaimLookupsRequest, context: Any) -> pb.ClaimLookupsResponse:
        check_count("partners", len(request.partners), PARTNERS_IN_CLAIM_MAX)
        return pb.ClaimLookupsResponse(lookups=await self._lookups.claim(request.partners, BATCH_MAX))

    @leader_only
    async def AnswerLookups(self, request: pb.AnswerLookupsRequest, context: Any) -> pb.AnswerLookupsResponse:
        check_count("answers", len(request.answers), BATCH_MAX)
        self._lookups.answer(request.answers)
        return pb.AnswerLookupsResponse()

    @leader_only
    async def FindCustomer(self, request: pb.FindCustomerRequest, context: Any) -> pb.FindCustomerResponse:
        await self._barrier()
        return self._incoming.find_customer(request)

    @leader_only
    async def ReceivePayments(self, request: pb.ReceivePaymentsRequest, context: Any) -> pb.ReceivePaymentsResponse:
        check_count("payments", len(request.payments), BATCH_MAX)
        await self._barrier()
        results = await asyncio.gather(*map(self._incoming.receive, request.payments))
        return pb.ReceivePaymentsResponse(results=results)

    @leader_only
    async def AmendPayments(self, request: pb.AmendPaymentsRequest, context: Any) -> pb.AmendPaymentsResponse:
        check_count("amendments", len(request.amendments), BATCH_MAX)
        await self._barrier()
        results = await asyncio.gather(*map(self._incoming.amend, request.amendments))
        return pb.AmendPaymentsResponse(results=results)

    @leader_only
    async def GetReceivedPayment(
        self, request: pb.GetReceivedPaymentRequest, context: Any
    ) -> pb.GetReceivedPaymentResponse:
        await self._barrier()
        return pb.GetReceivedPaymentResponse(result=await self._incoming.result_of(request))


class DestinationsServicer(ProductServicer, rails_pb2_grpc.DestinationsServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._quotes, self._keys = parts.shared(OutgoingQuotes), parts.keys

    async def ListInstitutions(self, request: pb.ListInstitutionsRequest, context: Any) -> pb.ListInstitutionsResponse:
        view, currency, now_ns = self._view, request.currency, self._view.time_ns()
        plan = routes_of(view).in_force(currency, now_ns)
        tariff = view.tariffs.in_force(view.tariffs.ledger_of(currency), now_ns)
        needs_route = PaymentKind.BUY_AIRTIME in view.order_makers
        if plan is None or tariff is None:
            return pb.ListInstitutionsResponse(has_airtime=not needs_route)

        def priced(institutions: Mapping[str, Institution], kind: PaymentKind) -> list[pb.Institution]:
            shown = (_described(key, one, currency) for key, one in institutions.items())
            return [
                one for one in shown if (kind if one.currency == currency else PaymentKind.REMITTANCE) in tariff.tables
            ]

        return pb.ListInstitutionsResponse(
            has_airtime=not needs_route or bool(plan.airtime),
            billers=priced(plan.billers, PaymentKind.PAY_UTILITY),
            wallets=priced(plan.wallets, PaymentKind.SEND_TO_WALLET),
            banks=priced(plan.banks, PaymentKind.SEND_TO_BANK),
            as_of_ns=routes_of(view).changed_ns(plan),
        )

    @leader_only
    async def QuoteOutgoingPayment(
        self, request: pb.QuoteOutgoingPaymentRequest, context: Any
    ) -> pb.QuoteOutgoingPaymentResponse:
        await self._barrier()
        is_edge = role_of(context.auth_context()) == "edge"
        return pb.QuoteOutgoingPaymentResponse(quote=await self._quotes.quote(request.payment, limits_names=is_edge))

    async def ListTokens(self, request: pb.ListTokensRequest, context: Any) -> pb.ListTokensResponse:
        await self._barrier()
        account = self._view.parties.customer(request.currency, request.msisdn)
        return pb.ListTokensResponse(tokens=booking.latest_tokens(self._view, account, request.as_of_ns))

    async def GetBankAccount(self, request: pb.GetBankAccountRequest, context: Any) -> pb.GetBankAccountResponse:
        await self._barrier()
        account = request.account_number or self._view.parties.customer(request.currency, request.msisdn)
        if role_of(context.auth_context()) == BUSINESS and not self._may_read(request.credential, account):
            raise InvalidRequestError("credential: must be that of an API key that may read this account")
        return pb.GetBankAccountResponse(bank_account=destinations.registered_bank_account(self._view, account))

    def _may_read(self, credential: Credential, account: int) -> bool:
        key = self._keys.check(credential)
        return key is not None and RIGHT_READ in key.rights and account in (one.account_number for one in key.accounts)


def _described(key: str, institution: Institution, currency: str) -> pb.Institution:
    shown = pb.Institution(institution=key, name=institution.name, currency=currency)
    if isinstance(institution, Wallet):
        shown.currency = institution.currency or currency
        shown.prefixes.extend(institution.prefixes)
    return shown
