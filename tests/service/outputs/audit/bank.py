"""All services of a leader behind the real role check, without a network."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from google.protobuf import descriptor_pool, message_factory
from kibubu.audit.v1 import audit_pb2, audit_pb2_grpc
from kibubu.bulk.v1 import bulk_pb2, bulk_pb2_grpc
from kibubu.config.v1 import config_pb2, config_pb2_grpc
from kibubu.customers.v1 import customers_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc
from kibubu.payments.v1 import payments_pb2_grpc
from kibubu.raft.v1 import raft_pb2
from kibubu.review.v1 import review_pb2_grpc
from kibubu.staff.v1 import staff_pb2, staff_pb2_grpc

from kibubu_client.reasons import REASON_KEY
from node.business_wiring import BusinessApi
from node.ledger.entry import decode_entry
from node.outputs.audit_servicer import AuditServicer
from node.products.customers.servicer.customers import CustomersServicer
from node.products.pay_requests.servicer import PayRequestsServicer
from node.service.rpc import auth, roles
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.service.rpc.report_threads import ReportThreads
from tests.service.leader import servicer_parts
from tests.service.staff.desk import Desk
from tests.service.street import Context

AMINA, BARAKA = "operator/amina", "operator/baraka"


class Caller(Context):
    def __init__(self, who: str, reason: bytes) -> None:
        super().__init__(who)
        self._metadata = (("user-agent", "test"), *([(REASON_KEY, reason)] if reason else []))

    def invocation_metadata(self) -> Any:
        return self._metadata


def methods_of_persons() -> dict[str, Any]:
    """Returns the descriptor of every method that a person's certificate may call, by the method's name."""
    import node.wiring  # noqa: F401  registers the descriptors of all services

    pool, found = descriptor_pool.Default(), {}
    for service in roles.ROLES_BY_SERVICE:
        for method in pool.FindServiceByName(service).methods if service.startswith("kibubu.") else ():
            if roles.roles_allowed(f"/{service}/{method.name}") & auth.PERSONS:
                assert found.setdefault(method.name, method) is method, "audit records name no service"
    return found


class Bank(Desk):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        leader, self.node = self.leader, self.town.node
        view, pipeline, admission = leader.view, leader.pipeline, leader.admission
        barrier, guard = ReadBarrier(self.node, str), Guard(self.node, leader.metrics, str)
        self._methods, self._doors = methods_of_persons(), list[Any]()
        server: Any = auth.RoleChecks(SimpleNamespace(add_generic_rpc_handlers=self._doors.extend))
        self.business, self.reports = (
            BusinessApi(view, pipeline, admission, barrier, guard),
            ReportThreads(guard.queue_full),
        )
        self.business.add_to(server)
        self.transfers = self._servicers[ledger_pb2]
        ledger_pb2_grpc.add_LedgerServiceServicer_to_server(self.transfers, server)
        staff_pb2_grpc.add_StaffServiceServicer_to_server(self._servicers[staff_pb2], server)
        config_pb2_grpc.add_ConfigServiceServicer_to_server(self._servicers[config_pb2], server)
        bulk_pb2_grpc.add_BulkServiceServicer_to_server(self._servicers[bulk_pb2], server)
        review_pb2_grpc.add_ReviewServiceServicer_to_server(self.review, server)
        payments_pb2_grpc.add_PaymentsServiceServicer_to_server(self.payments, server)
        requests = PayRequestsServicer(servicer_parts(view, pipeline, admission, barrier, guard))
        payments_pb2_grpc.add_PayRequestsServiceServicer_to_server(requests, server)
        customers = CustomersServicer(servicer_parts(view, pipeline, admission, barrier, guard))
        customers_pb2_grpc.add_CustomersServiceServicer_to_server(customers, server)
        audit = AuditServicer(self.store, barrier, guard, self.reports)
        audit_pb2_grpc.add_AuditServiceServicer_to_server(audit, server)

    def handler(self, path: str) -> Any:
        return next(filter(None, (door.service(SimpleNamespace(method=path)) for door in self._doors)))

    async def call(self, method: str, /, who: str = "edge/x", *, why: str | bytes = "", **fields: Any) -> Any:
        """Each call has a task of its own, as under gRPC."""
        descriptor = self._methods[method]
        handler = self.handler(f"/{descriptor.containing_service.full_name}/{method}")
        request = message_factory.GetMessageClass(descriptor.input_type)(**fields)
        reason = why.encode() if isinstance(why, str) else why
        return await asyncio.create_task(handler.unary_unary(request, Caller(who, reason)))

    def transfer(self, amount_minor: int = 100, **changes: Any) -> ledger_pb2.Transfer:
        usual = {"debit_account": self.me.account, "credit_account": self.friend.account, "ledger": 404, "code": 1_001}
        return ledger_pb2.Transfer(amount_minor=amount_minor, **({"id": self.new_id()} | usual | changes))

    async def debit(self, who: str = AMINA, why: str | bytes = "", amount_minor: int = 100, **changes: Any) -> Any:
        return await self.call("CreateTransfers", who, why=why, transfers=[self.transfer(amount_minor, **changes)])

    def logged(self, position: int) -> list[raft_pb2.AuditRecord]:
        """The records in the entry itself."""
        (batch,) = self.store.export(position, position, 1)
        return list(raft_pb2.Commands.FromString(decode_entry(batch.entry).commands).audit)

    async def listed(self, **filters: Any) -> list[audit_pb2.AuditRecord]:
        records, token = [], ""
        while True:
            page = await self.call("ListAuditRecords", "auditor/zawadi", page_token=token, **filters)
            records += page.records
            if not (token := page.next_page_token):
                return records

    def close(self) -> None:
        self.reports.close()
        self.store.close()
