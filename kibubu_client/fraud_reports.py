"""Provides the call with which a customer reports fraud."""

from __future__ import annotations

from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from kibubu.fraud_reports.v1 import fraud_reports_pb2_grpc

from kibubu_client.calls import Calls


class FraudReportCalls(Calls):
    async def report_fraud(self, request: pb.ReportFraudRequest) -> pb.ReportFraudResponse:
        """Secure the wallet, hold the disputed money and open a case."""
        stub = fraud_reports_pb2_grpc.FraudReportsServiceStub
        response: pb.ReportFraudResponse = await self._leader.call(stub, "ReportFraud", request, self._deadline_s)
        return response
