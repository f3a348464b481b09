"""Puts together all that a node does for businesses."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

from kibubu.business.v1 import accounts_pb2_grpc, keys_pb2_grpc, operations_pb2_grpc
from kibubu.consents.v1 import consents_pb2_grpc

from node.service.api_keys.keys import Keys
from node.service.operations.operations import Operations
from node.service.operations.reading import Reading
from node.service.operations.servicer import OperationsServicer
from node.service.outputs.callbacks.wiring import Callbacks
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.view import LedgerView
from node.service.products.bills.presenting import PresentBillKind
from node.service.products.bulk.api_orders import DecideBatchKind, SubmitBatchKind
from node.service.products.business_payments.notices import NoticeKind, RefusedKind
from node.service.products.business_payments.pay import PayKind
from node.service.products.business_payments.paying import Paying
from node.service.products.business_payments.quotations import QuotationKind
from node.service.products.business_payments.reverse import ReverseKind
from node.service.products.customers.api_orders import ChangeAccountKind, RegisterCustomerKind
from node.service.products.customers.decisions import DecisionLog
from node.service.products.customers.registration_state import Standings
from node.service.products.mandates.drawing import Drawing
from node.service.products.mandates.managing import BusinessConsents
from node.service.products.mandates.orders import AskConsentKind, ChangeConsentKind
from node.service.products.mandates.servicer import ConsentsServicer
from node.service.rpc.admission import Admission
from node.service.rpc.guard import Guard
from node.service.rpc.read_barrier import ReadBarrier
from node.service.servicers.api_keys import CredentialsServicer, KeysServicer
from node.service.servicers.business_accounts import AccountsServicer


class Business:
    def __init__(
        self, view: LedgerView, pipeline: PaymentPipeline, admission: Admission, barrier: ReadBarrier, guard: Guard
    ) -> None:
        self.keys = Keys(view.store, view.key_ring.source, view.time_ns)
        self.operations = Operations(view, self.keys, pipeline.claims, admission, barrier, guard)
        paying, reading = Paying(view, pipeline, self.keys), Reading(view)
        standings, decisions = Standings(view), DecisionLog(view, admission, guard)
        self.operations.kinds.update(
            pay=PayKind(view, paying, self.keys, Drawing(view)),
            reverse=ReverseKind(view, paying, reading),
            quotation=QuotationKind(view),
            notice=NoticeKind(),
            refused=RefusedKind(),
            register_customer=RegisterCustomerKind(standings, decisions),
            change_account=ChangeAccountKind(standings, decisions),
            ask_consent=AskConsentKind(view, self.operations.wake),
            change_consent=ChangeConsentKind(view, self.operations.wake),
            present_bill=PresentBillKind(view),
            submit_batch=SubmitBatchKind(view, pipeline, self.operations, self.keys),
            decide_batch=DecideBatchKind(self.operations),
        )
        self.accounts = AccountsServicer(standings, self.keys, BusinessConsents(view, self.operations), barrier, guard)
        self.consents = ConsentsServicer(view, pipeline, self.operations, barrier, guard)
        self.servicer = OperationsServicer(self.operations, reading, self.keys, barrier, guard)
        self._credentials = CredentialsServicer(self.keys, barrier, guard)
        self._key_changes = KeysServicer(self.keys, view.store, admission, barrier, guard, view.time_ns)
        self.callbacks = Callbacks(view, admission, barrier, guard, self.keys, self.operations.show)
        pipeline.payee_check = self.callbacks.validations

    def add_to(self, server: Any) -> None:
        self.callbacks.add_to(server)
        operations_pb2_grpc.add_OperationsServiceServicer_to_server(self.servicer, server)
        accounts_pb2_grpc.add_AccountsServiceServicer_to_server(self.accounts, server)
        consents_pb2_grpc.add_ConsentsServiceServicer_to_server(self.consents, server)
        keys_pb2_grpc.add_CredentialsServiceServicer_to_server(self._credentials, server)
        keys_pb2_grpc.add_KeysServiceServicer_to_server(self._key_changes, server)

    def runners(self) -> list[Coroutine[Any, Any, None]]:
        return [self.operations.rounds.run(), self.callbacks.run()]
