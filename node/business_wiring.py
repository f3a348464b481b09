"""Builds the installed products and the business API on top of the payment pipeline."""

from __future__ import annotations

import sys
from collections.abc import Coroutine
from typing import Any

from node.installed import PRODUCTS
from node.outputs.callbacks.wiring import Callbacks
from node.products.business_payments.orders import OutsidePayees
from node.products.customers.records import CustomerStates
from node.products.mandates.api import BusinessConsents
from node.service.api_keys.keys import Keys
from node.service.operations.operations import Operations
from node.service.operations.reading import OperationReader
from node.service.operations.servicer import OperationsServicer
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.view import LedgerView
from node.service.product import NodeParts
from node.service.rpc.admission import Admission
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.service.supervision import Jobs
from node.servicers.api_keys import CredentialsServicer, KeysServicer
from node.servicers.business_accounts import AccountsServicer


def add_servicers(server: Any, *servicers: object) -> None:
    """Register each servicer with the function that gRPC has generated beside its base class."""
    for servicer in servicers:
        base = next(one for one in type(servicer).__mro__ if one.__module__.endswith("_pb2_grpc"))
        getattr(sys.modules[base.__module__], f"add_{base.__name__}_to_server")(servicer, server)


class BusinessApi:
    """The node's part of the business API: keys, operations, callbacks and the products' services."""

    def __init__(
        self, view: LedgerView, pipeline: PaymentPipeline, admission: Admission, barrier: ReadBarrier, guard: Guard
    ) -> None:
        self.keys = Keys(view.store, view.key_ring.source, view.time_ns)
        self.operations = Operations(view, self.keys, pipeline.claims, admission, barrier, guard)
        self.parts = parts = NodeParts(view, pipeline, admission, barrier, guard, self.keys, self.operations, {})
        for product in PRODUCTS.values():
            self.operations.kinds.update(product.api_orders(parts))
        self.servicers = {
            one.add_to_server: one.build(parts) for product in PRODUCTS.values() for one in product.services
        }
        consents = BusinessConsents(view, self.operations)
        outside = self.parts.shared(OutsidePayees)
        self.accounts = AccountsServicer(CustomerStates(view), self.keys, consents, outside, barrier, guard)
        self.servicer = OperationsServicer(self.operations, OperationReader(view), self.keys, barrier, guard)
        self._credentials = CredentialsServicer(self.keys, barrier, guard)
        self._key_changes = KeysServicer(self.keys, view.store, admission, barrier, guard, view.time_ns)
        self.callbacks = Callbacks(view, admission, barrier, guard, self.keys, self.operations.show)
        pipeline.payee_check = self.callbacks.validations

    def add_to(self, server: Any) -> None:
        add_servicers(server, self.callbacks.courier, self.callbacks.servicer)
        add_servicers(server, self.servicer, self.accounts, self._credentials, self._key_changes)
        for add_to_server, servicer in self.servicers.items():
            add_to_server(servicer, server)

    def runners(self) -> list[Coroutine[Any, Any, None]]:
        jobs = self.parts.view.cached(Jobs)
        return [jobs["operations"].restart(self.operations.writer.run), jobs["callbacks"].restart(self.callbacks.run)]
