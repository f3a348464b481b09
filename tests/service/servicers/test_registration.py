"""Servicers are registered through the base classes that gRPC has generated for them."""

from __future__ import annotations

from unittest.mock import Mock

from grpc_health.v1 import health
from grpc_reflection.v1alpha import reflection

from node.business_wiring import add_servicers


async def test_servicers_of_libraries_are_registered_under_their_service_names() -> None:
    server = Mock()
    add_servicers(server, health.aio.HealthServicer(), reflection.aio.ReflectionServicer(()))
    handlers = [call.args[0][0] for call in server.add_generic_rpc_handlers.call_args_list]
    assert [one.service_name() for one in handlers] == [health.SERVICE_NAME, reflection.SERVICE_NAME]
