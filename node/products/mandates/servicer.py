"""Implements ConsentsService, through which customers list, approve and end mandates, links and one-time codes."""

from __future__ import annotations

from functools import partial
from typing import Any

from kibubu.consents.v1 import consents_pb2 as pb
from kibubu.consents.v1 import consents_pb2_grpc
from kibubu.consents.v1.consents_pb2 import PhoneConsentResponse
from kibubu.payments.v1.payments_pb2 import Outcome

from node.ledger.statuses import PaymentStatus
from node.products.mandates.records import IN_FORCE, ConsentStore
from node.service.operations.stored import Draft
from node.service.payments.order import OK
from node.service.payments.pin_orders import current_verdict
from node.service.product import ProductServicer, pin_attempt
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.guard import leader_only


class ConsentsServicer(ProductServicer, consents_pb2_grpc.ConsentsServiceServicer):
    async def ListPhoneConsents(
        self, request: pb.ListPhoneConsentsRequest, context: Any
    ) -> pb.ListPhoneConsentsResponse:
        await self._barrier()
        consents = ConsentStore(self._view)
        found = consents.open_of(self._view.parties.customer(request.currency, request.msisdn))
        listed = [consents.for_phone(one, is_request=True) for one in found if consents.waits(one)]
        listed += (consents.for_phone(one) for one in found if one.number)
        return pb.ListPhoneConsentsResponse(consents=sorted(listed, key=lambda one: -one.number))

    @leader_only
    async def ApproveConsent(self, request: pb.ApproveConsentRequest, context: Any) -> PhoneConsentResponse:
        id_from_bytes(request.request_id, "request_id")
        await self._barrier()
        account = self._view.parties.customer(request.currency, request.msisdn)
        if ConsentStore(self._view).by_number(account, request.number) is None:
            return _response(PaymentStatus.REQUEST_NOT_FOUND)
        ledger, purpose = self._view.tariffs.ledger_of(request.currency), b"consent %d" % request.number
        order = pin_attempt(self._view, ledger, account, request.pin, purpose, request.request_id)
        outcome = await self._parts.pipeline.decide(order, request.pin)
        if outcome.status:
            return _response(PaymentStatus(outcome.status), tries_left=outcome.pin_tries_left)
        return await self._parts.operations.write(partial(self._approve, account, request.number, outcome))

    def _approve(self, account: int, number: int, pin_check: Outcome, draft: Draft) -> PhoneConsentResponse:
        """A retry with a PIN that has been replaced approves nothing, but still reports an earlier approval."""
        if (refusal := current_verdict(self._view, account, pin_check).status) == PaymentStatus.PIN_LOCKED:
            return _response(PaymentStatus.PIN_LOCKED)
        consents = ConsentStore(self._view, draft)
        stored = consents.by_number(account, number)
        if stored is not None and stored.request.number == number and consents.waits(stored) and not refusal:
            self._parts.operations.wake(stored.request.operation_id)
            consents.approve(stored)
        if stored is None or stored.number != number or stored.consent.state not in IN_FORCE:
            return _response(PaymentStatus.REQUEST_EXPIRED)
        return _response(OK, code="" if refusal else consents.code_of(stored))

    @leader_only
    async def EndConsent(self, request: pb.EndConsentRequest, context: Any) -> PhoneConsentResponse:
        return await self._parts.operations.write(partial(self._end, request))

    def _end(self, request: pb.EndConsentRequest, draft: Draft) -> PhoneConsentResponse:
        """Decline pending terms, or cancel the consent, depending on the number that the customer chose.

        Declining new terms leaves the old ones in force. The number of any terms that were ever in force cancels the
        whole consent.
        """
        consents = ConsentStore(self._view, draft)
        stored = consents.by_number(self._view.parties.customer(request.currency, request.msisdn), request.number)
        if stored is None:
            return _response(PaymentStatus.REQUEST_NOT_FOUND)
        if stored.HasField("request"):
            self._parts.operations.wake(stored.request.operation_id)
        if request.number > stored.number and consents.waits(stored):
            stored.declined_operation_id = stored.request.operation_id
            consents.drop_request(stored, pb.CONSENT_STATE_DECLINED)
        elif request.number <= stored.number and stored.consent.state in IN_FORCE:
            consents.cancel(stored)
        return _response(OK)


def _response(status: PaymentStatus, *, tries_left: int = 0, code: str = "") -> PhoneConsentResponse:
    return PhoneConsentResponse(status=status, status_name=status.name.lower(), pin_tries_left=tries_left, code=code)
