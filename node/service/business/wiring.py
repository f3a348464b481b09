"""Puts together all that a node does for businesses."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

from kibubu.business.v1 import accounts_pb2_grpc, keys_pb2_grpc, operations_pb2_grpc
from kibubu.consents.v1 import consents_pb2_grpc

from node.service.business.accounts.orders import ChangeAccountKind, RegisterCustomerKind
from node.service.business.accounts.servicer import AccountsServicer
from node.service.business.batches.orders import DecideBatchKind, SubmitBatchKind
from node.service.business.bills.presenting import PresentBillKind
from node.service.business.consents.drawing import Drawing
from node.service.business.consents.managing import BusinessConsents
from node.service.business.consents.orders import AskConsentKind, ChangeConsentKind
from node.service.business.consents.servicer import ConsentsServicer
from node.service.business.operations import Operations
from node.service.business.orders.notices import NoticeKind, RefusedKind
from node.service.business.orders.pay import PayKind
from node.service.business.orders.paying import Paying
from node.service.business.orders.quotations import QuotationKind
from node.service.business.orders.reverse import ReverseKind
from node.service.business.reading import Reading
from node.service.business.servicer import OperationsServicer
from node.service.callbacks.wiring import Callbacks
from node.service.calls.admission import Admission
from node.service.calls.guard import Guard
from node.service.calls.reads import ReadBarrier
from node.service.customers.decisions import DecisionLog
from node.service.customers.standing import Standings
from node.service.keys.keys import Keys
from node.service.keys.servicer import CredentialsServicer, KeysServicer
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.view import LedgerView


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
