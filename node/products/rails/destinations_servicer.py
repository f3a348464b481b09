"""The gRPC service that helps a payer to prepare an outgoing payment."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.keys_pb2 import RIGHT_READ
from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.rails.v1 import rails_pb2_grpc

from node.ledger.statuses import PaymentKind
from node.products.rails import bank_accounts, tokens
from node.products.rails.plan import Institution, Wallet
from node.products.rails.quoting import OutgoingQuotes
from node.products.rails.routes import routes_of
from node.service.product import NodeParts
from node.service.rpc.auth import role_of
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import BUSINESS


class DestinationsServicer(rails_pb2_grpc.DestinationsServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        self._view, self._guard, self._barrier = parts.view, parts.guard, parts.barrier
        self._quotes, self._keys = parts.shared(OutgoingQuotes), parts.keys

    async def ListInstitutions(self, request: pb.ListInstitutionsRequest, context: Any) -> pb.ListInstitutionsResponse:
        async with self._guard.call("ListInstitutions", context):
            view, currency, now_ns = self._view, request.currency, self._view.time_ns()
            plan = routes_of(view).in_force(currency, now_ns)
            tariff = view.tariffs.in_force(view.tariffs.ledger_of(currency), now_ns)
            needs_route = PaymentKind.BUY_AIRTIME in view.order_makers
            if plan is None or tariff is None:
                return pb.ListInstitutionsResponse(has_airtime=not needs_route)

            def priced(institutions: Mapping[str, Institution], kind: PaymentKind) -> list[pb.Institution]:
                shown = (_described(key, one, currency) for key, one in institutions.items())
                return [
                    one
                    for one in shown
                    if (kind if one.currency == currency else PaymentKind.REMITTANCE) in tariff.tables
                ]

            return pb.ListInstitutionsResponse(
                has_airtime=not needs_route or bool(plan.airtime),
                billers=priced(plan.billers, PaymentKind.PAY_UTILITY),
                wallets=priced(plan.wallets, PaymentKind.SEND_TO_WALLET),
                banks=priced(plan.banks, PaymentKind.SEND_TO_BANK),
                as_of_ns=routes_of(view).changed_ns(plan),
            )

    async def QuoteOutgoingPayment(
        self, request: pb.QuoteOutgoingPaymentRequest, context: Any
    ) -> pb.QuoteOutgoingPaymentResponse:
        async with self._guard.call("QuoteOutgoingPayment", context, leader_only=True):
            await self._barrier()
            is_edge = role_of(context.auth_context()) == "edge"
            return pb.QuoteOutgoingPaymentResponse(
                quote=await self._quotes.quote(request.payment, limits_names=is_edge)
            )

    async def ListTokens(self, request: pb.ListTokensRequest, context: Any) -> pb.ListTokensResponse:
        async with self._guard.call("ListTokens", context):
            await self._barrier()
            account = self._view.parties.customer(request.currency, request.msisdn)
            return pb.ListTokensResponse(tokens=tokens.latest(self._view, account, request.as_of_ns))

    async def GetBankAccount(self, request: pb.GetBankAccountRequest, context: Any) -> pb.GetBankAccountResponse:
        async with self._guard.call("GetBankAccount", context):
            await self._barrier()
            account = request.account_number or self._view.parties.customer(request.currency, request.msisdn)
            if role_of(context.auth_context()) == BUSINESS and not self._may_read(request.credential, account):
                raise InvalidRequestError("credential: must be that of an API key that may read this account")
            return pb.GetBankAccountResponse(bank_account=bank_accounts.registered(self._view, account))

    def _may_read(self, credential: Credential, account: int) -> bool:
        key = self._keys.check(credential)
        return key is not None and RIGHT_READ in key.rights and account in (one.account_number for one in key.accounts)


def _described(key: str, institution: Institution, currency: str) -> pb.Institution:
    shown = pb.Institution(institution=key, name=institution.name, currency=currency)
    if isinstance(institution, Wallet):
        shown.currency = institution.currency or currency
        shown.prefixes.extend(institution.prefixes)
    return shown
