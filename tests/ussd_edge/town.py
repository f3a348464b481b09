"""People, agents and shops on the real ledger in this process, and the client with which an edge reaches it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, NoReturn

from kibubu.consents.v1.consents_pb2 import EndConsentRequest, ListPhoneConsentsRequest
from kibubu.overdraft.v1.overdraft_pb2 import GetOverdraftTermsRequest
from kibubu.payments.v1 import payments_pb2 as p
from kibubu.raft.v1 import raft_pb2
from kibubu.savings.v1.savings_pb2 import GetSavingsTermsRequest
from kibubu.screens.v1 import screens_pb2

from cluster.setup.demo import CUSTOMERS_FILE, TIERS_FILE
from kibubu_client import KibubuError
from kibubu_client.errors import OlderReleaseError
from kibubu_client.screen_reads import answers_in
from node.payments.pin import verifier
from node.products.customers.servicer.customers import CustomersServicer
from node.products.fraud_reports.servicer import FraudReportsServicer
from node.products.mandates.servicer import ConsentsServicer
from node.products.overdraft.servicer import OverdraftServicer
from node.products.pay_requests.servicer import PayRequestsServicer
from node.products.savings.servicer import SavingsServicer
from node.products.standing_orders.servicer import StandingOrdersServicer
from node.service.api_keys.keys import Keys
from node.service.operations.operations import Operations
from node.service.payments.stops import StopWindowJob
from node.service.product import NodeParts
from node.service.rpc.edge_limits import EdgeLimiter
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.servicers.payments import PaymentsServicer
from node.servicers.screens import ScreenReadsServicer
from tests.service.leader import Leader
from tests.service.one_node import PIN, PIN_KEY, OneNode
from tests.service.products.rails.partner import Partner

# The client's methods that hand a request on as it is.
_AS_THEY_ARE = {
    "check_balance": "CheckBalance", "change_pin": "ChangePin", "block_account": "BlockAccount",
    "set_language": "SetLanguage", "stop_payment": "StopPayment", "forget_biller": "ForgetBiller",
    "dispute_reversal": "DisputeReversal", "request_payment": "RequestPayment", "register": "Register",
    "check_pin": "CheckPin", "check_id_number": "CheckIdNumber", "set_pin": "SetPin",
    "quote_standing_order": "QuoteStandingOrder", "create_standing_order": "CreateStandingOrder",
    "change_standing_order": "ChangeStandingOrder", "standing_orders": "ListStandingOrders",
    "cancel_registration_or_reset": "Cancel", "approve_consent": "ApproveConsent",
    "manage_overdraft": "ManageOverdraft", "check_identity": "CheckIdentity",
    "manage_own_limit": "ManageOwnLimit", "report_fraud": "ReportFraud",
}  # fmt: skip


class _Context:
    """What a servicer needs of gRPC, where everything is answered."""

    def set_trailing_metadata(self, _: object) -> None: ...

    def auth_context(self) -> dict[str, list[bytes]]:
        return {"peer_uri": [b"spiffe://kibubu/edge/edge"]}

    async def abort(self, code: object, reason: str) -> NoReturn:
        raise AssertionError(f"{code}: {reason}")


class DirectReads:
    """The screen reads of kibubu_client, one at a time and without a stream."""

    def __init__(self, call: Callable[[str, Any], Awaitable[Any]]) -> None:
        self._call = call

    def start(self) -> None: ...

    def note_position(self, position: int) -> None: ...

    async def _read(self, field: str, read: Any) -> Any:
        try:
            response = await self._call("ScreenRead", screens_pb2.ReadRequest(**{field: [read]}))
        except KibubuError:
            return None
        return None if response.is_lagging else answers_in(response, [read])[0]

    async def dial(self, phone: p.Phone) -> Any:
        return await self._read("dials", phone)

    async def quote(self, payment: p.Payment) -> Any:
        return await self._read("quotes", payment)

    async def habits(self, query: p.HabitsQuery) -> Any:
        return await self._read("habits", query)


class DirectClient:
    """The calls of kibubu_client that the edge makes, to a leader in this process. `calls` names those made."""

    def __init__(self, node: OneNode, leader: Leader) -> None:
        guard, barrier = Guard(node, leader.metrics, lambda: ""), ReadBarrier(node, lambda: "")
        keys = Keys(node.store, PIN_KEY, leader.view.time_ns)
        operations = Operations(leader.view, keys, leader.pipeline.claims, leader.admission, barrier, guard)
        self.parts = NodeParts(leader.view, leader.pipeline, leader.admission, barrier, guard, keys, operations, {})
        self._servicers: tuple[Any, ...] = (
            ConsentsServicer(self.parts),
            PaymentsServicer(leader.view, leader.pipeline, barrier, guard, leader.admission, PIN_KEY),
            PayRequestsServicer(self.parts),
            CustomersServicer(self.parts),
        )
        self.screens = ScreenReadsServicer(leader.view, node, guard, EdgeLimiter())
        self.screen_reads = DirectReads(lambda method, request: self._call(method, request))
        self.calls: list[str] = []
        self._servicers += (OverdraftServicer(self.parts),)
        self.partner: Any = None
        self._servicers += (StandingOrdersServicer(self.parts), FraudReportsServicer(self.parts))

    async def _call(self, method: str, request: Any) -> Any:
        self.calls.append(method)
        if method == "ScreenRead":
            return await self.screens.answer(request, _Context())
        servicer = next(one for one in self._servicers if hasattr(one, method))
        return await getattr(servicer, method)(request, _Context())

    def __getattr__(self, name: str) -> Callable[[Any], Awaitable[Any]]:
        if name not in _AS_THEY_ARE:
            raise AttributeError(name)
        return lambda request: self._call(_AS_THEY_ARE[name], request)

    async def close(self) -> None: ...

    async def institutions(self, currency: str) -> Any:
        if self.partner is None:
            raise OlderReleaseError("this ledger has no rails")
        return await self.partner.call("ListInstitutions", "edge/edge", currency=currency)

    async def savings_terms(self, currency: str) -> Any:
        return await SavingsServicer(self.parts).GetSavingsTerms(GetSavingsTermsRequest(currency=currency), _Context())

    async def overdraft_terms(self, currency: str) -> Any:
        return await self._call("GetOverdraftTerms", GetOverdraftTermsRequest(currency=currency))

    async def manage_savings(self, request: Any) -> Any:
        return await SavingsServicer(self.parts).ManageSavings(request, _Context())

    async def list_products(self, currency: str) -> Any:
        return await self._call("ListProducts", p.ListProductsRequest(currency=currency))

    async def quote_outgoing(self, payment: p.Payment) -> Any:
        async with self.partner.answering():
            return (await self.partner.call("QuoteOutgoingPayment", "edge/edge", payment=payment)).quote

    async def tokens(self, msisdn: str, currency: str) -> Any:
        return (await self.partner.call("ListTokens", "edge/edge", msisdn=msisdn, currency=currency)).tokens

    async def language(self, msisdn: str, currency: str, *, deadline_s: float) -> Any:
        return (await self._call("GetLanguage", p.GetLanguageRequest(msisdn=msisdn, currency=currency))).language

    async def profile(self, msisdn: str, currency: str, *, deadline_s: float) -> Any:
        request = p.GetProfilesRequest(phones=[p.Phone(msisdn=msisdn, currency=currency)])
        return (await self._call("GetProfiles", request)).profiles[0]

    async def habits(self, msisdn: str, currency: str, *, only: Any) -> Any:
        request = p.GetHabitsRequest(queries=[p.HabitsQuery(msisdn=msisdn, currency=currency, only=only)])
        return (await self._call("GetHabits", request)).habits[0]

    async def identify(self, number: str, currency: str) -> Any:
        request = p.IdentifyNumbersRequest(numbers=[p.TypedNumber(number=number, currency=currency)])
        return (await self._call("IdentifyNumbers", request)).identities[0]

    async def quote(self, payment: p.Payment) -> Any:
        return await self._call("QuotePayment", p.QuotePaymentRequest(payment=payment))

    async def pay(self, request: p.MakePaymentRequest) -> Any:
        return (await self._call("MakePayment", request)).outcome

    async def lookup_payment(self, payment_id: bytes, msisdn: str = "") -> Any:
        return await self._call("LookupPayment", p.LookupPaymentRequest(payment_id=payment_id, msisdn=msisdn))

    async def returnable(self, msisdn: str, currency: str, *, with_received: bool = False) -> Any:
        request = p.ListReturnableRequest(msisdn=msisdn, currency=currency, with_received=with_received)
        return (await self._call("ListReturnable", request)).payments

    async def stoppable(self, msisdn: str, currency: str) -> Any:
        return (await self._call("ListStoppable", p.ListStoppableRequest(msisdn=msisdn, currency=currency))).payments

    async def waiting(self, msisdn: str, currency: str) -> Any:
        return await self._call("ListWaiting", p.ListWaitingRequest(msisdn=msisdn, currency=currency))

    async def phone_consents(self, msisdn: str, currency: str) -> Any:
        request = ListPhoneConsentsRequest(msisdn=msisdn, currency=currency)
        return (await self._call("ListPhoneConsents", request)).consents

    async def end_consent(self, msisdn: str, currency: str, number: int) -> Any:
        return await self._call("EndConsent", EndConsentRequest(msisdn=msisdn, currency=currency, number=number))

    async def decline_pay_request(self, _: bytes, msisdn: str, *, number: int, currency: str) -> Any:
        request = p.DeclinePayRequestRequest(payer_msisdn=msisdn, number=number, currency=currency)
        return await self._call("DeclinePayRequest", request)


class Town:
    def __init__(self, folder: Path) -> None:
        self.node = OneNode(folder)
        self.people = self.node.people() | self.node.agents() | self.node.abroad()
        self.node.set_pin(self.people["till"], PIN)
        self._partner: Partner | None = None
        self.lead(Leader(self.node))

    def lead(self, leader: Leader) -> None:
        self.leader = leader
        self.stops = StopWindowJob(
            self.node, self.node.store, leader.admission, leader.view.time_ns, leader.view.time_ns
        )
        self.client: Any = DirectClient(self.node, leader)
        if self._partner is not None:
            self._partner.follow(self.client.parts)
            self.client.partner = self._partner

    def connect_partner(self) -> Partner:
        self.node.put_rules()
        self._partner = self.client.partner = Partner(self.node, self.client.parts)
        return self._partner

    def offer_registration(self) -> None:
        """With the newest rules and the sample's tiers, kinds of ID and wait for a forgotten PIN."""
        self.node.put_rules()
        for kind, key, file in (("tiers", "tiers", TIERS_FILE), ("customers", "KES", CUSTOMERS_FILE)):
            self.node.command(
                put_document=raft_pb2.PutDocument(kind=kind, key=key, body=file.read_bytes(), author="amina")
            )

    def give_temporary_pin(self, who: str) -> None:
        account = self.people[who]
        pin = raft_pb2.SetPinVerifier(
            account_number=account, pin_verifier=verifier(PIN_KEY, account, PIN), temporary=True
        )
        self.node.command(set_pin_verifier=pin)

    def check(self) -> None:
        self.node.assert_balanced()
