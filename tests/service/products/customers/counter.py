"""A town with an agent's counter: the customers' service on its ledger, called without gRPC."""

from __future__ import annotations

from typing import Any

import grpc
from kibubu.customers.v1 import customers_pb2
from kibubu.customers.v1.customers_pb2 import CustomerResponse
from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2

from cluster.setup.demo import CUSTOMERS_FILE, TIERS_FILE
from node.ledger.columns import AccountKind
from node.products.customers.records import CustomerStates
from node.products.customers.servicer.customers import CustomersServicer
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.servicers.ledger import LedgerServicer
from node.servicers.payments import PaymentsServicer
from tests.service.leader import servicer_parts
from tests.service.one_node import PIN, PIN_KEY, raw
from tests.service.town import Town

PHONE, OTHER_PHONE = "254722000001", "254722000002"
ID_NUMBER, OWN_PIN, NEW_PIN = "23456789", "7391", "8642"
DAY_S = 86_400
SETTINGS = CUSTOMERS_FILE.read_bytes()


class AbortedError(Exception):
    """A call ended with a gRPC code."""


class Context:
    """Of the operator Amina's call."""

    def auth_context(self) -> dict[str, list[bytes]]:
        return {"peer_uri": [b"spiffe://kibubu/operator/amina"]}

    def set_trailing_metadata(self, metadata: Any) -> None: ...

    async def abort(self, code: grpc.StatusCode, message: str) -> None:
        raise AbortedError(f"{code.name}: {message}")


class Counter:
    """Calls are of PHONE and have a new id, unless their fields say otherwise."""

    def __init__(self, town: Town) -> None:
        self.town, self.node, self.store = town, town.node, town.node.store
        town.document("tiers", "tiers", TIERS_FILE.read_bytes())
        town.document("customers", "KES", SETTINGS)
        (self.agent,) = town.parties([AccountKind.AGENT], shillings=100_000)
        self.elect()

    def elect(self) -> None:
        """A new leader, who knows only what the ledger has."""
        leader = self.leader = self.town.leader()
        log: Any = self.node
        guard, barrier = Guard(log, leader.metrics, lambda: ""), ReadBarrier(log, lambda: "")
        no_transfers: Any = None
        self.service = CustomersServicer(servicer_parts(leader.view, leader.pipeline, leader.admission, barrier, guard))
        self.payments = PaymentsServicer(leader.view, leader.pipeline, barrier, guard, leader.admission, PIN_KEY)
        self._ledger = LedgerServicer(self.store, leader.admission, barrier, guard, PIN_KEY, no_transfers)

    def wait(self, seconds: float) -> None:
        self.town.pass_time(self.leader, seconds)

    def change_settings(self, old: bytes, new: bytes) -> None:
        assert old in SETTINGS
        self.town.document("customers", "KES", SETTINGS.replace(old, new))

    def account(self, msisdn: str = PHONE) -> int:
        return self.leader.view.parties.customer("KES", msisdn)

    def standing(self, msisdn: str = PHONE) -> customers_pb2.Standing:
        return CustomerStates(self.leader.view).of("KES", msisdn)

    def fields(self, **given: Any) -> dict[str, Any]:
        return {"request_id": raw(self.town.new_id()), "msisdn": PHONE, "currency": "KES"} | given

    async def call(self, method: str, **fields: Any) -> CustomerResponse:
        request = getattr(customers_pb2, f"{method}Request")(**self.fields(**fields))
        response: CustomerResponse = await getattr(self.service, method)(request, Context())
        return response

    async def register(
        self, id_number: str = ID_NUMBER, born: str = "31121990", id_kind: str = "", **fields: Any
    ) -> CustomerResponse:
        identity = customers_pb2.Identity(id_kind=id_kind, id_number=id_number, birth_date=born)
        usual = {"name": "Zawadi Mwangi", "agent_msisdn": self.agent.phone, "agent_pin": PIN}
        return await self.call("Register", identity=identity, **(usual | fields))

    async def show_id(self, id_number: str = ID_NUMBER, **fields: Any) -> CustomerResponse:
        return await self.call("CheckIdNumber", id_number=id_number, **fields)

    async def set_pin(self, proof: CustomerResponse, pin: str = NEW_PIN, **fields: Any) -> str:
        return (await self.call("SetPin", permit=proof.permit, new_pin=pin, **fields)).status_name

    async def join(self, id_number: str = ID_NUMBER, msisdn: str = PHONE, **fields: Any) -> int:
        """The account of a new customer, who has OWN_PIN."""
        assert (await self.register(id_number, msisdn=msisdn, **fields)).status_name == "ok"
        assert await self.set_pin(await self.show_id(id_number, msisdn=msisdn), OWN_PIN, msisdn=msisdn) == "ok"
        return self.account(msisdn)

    async def try_pin(self, pin: str) -> str:
        request = payments_pb2.CheckBalanceRequest(**self.fields(pin=pin))
        return (await self.payments.CheckBalance(request, Context())).status_name

    async def lock(self) -> None:
        assert [await self.try_pin("9753") for _ in range(3)][-1] == "pin_wrong_and_now_locked"

    async def block_from_other_phone(self) -> None:
        request = payments_pb2.BlockAccountRequest(**self.fields(pin=OWN_PIN, from_msisdn=OTHER_PHONE))
        await self.payments.BlockAccount(request, Context())

    async def update(self, **change: Any) -> None:
        """As an operator."""
        update = ledger_pb2.AccountUpdate(request_id=raw(self.town.new_id()), account_number=self.account(), **change)
        response = await self._ledger.UpdateAccounts(ledger_pb2.UpdateAccountsRequest(updates=[update]), Context())
        assert [one.status_name for one in response.results] == ["ok"]

    async def record_id(self, account: int, **shown: str) -> CustomerResponse:
        identity = customers_pb2.Identity(**({"id_number": ID_NUMBER, "birth_date": "1990-12-31"} | shown))
        request_id = raw(self.town.new_id())
        request = customers_pb2.RecordIdRequest(request_id=request_id, account_number=account, identity=identity)
        return await self.service.RecordId(request, Context())

    async def registration(self, msisdn: str = PHONE, currency: str = "KES") -> customers_pb2.Registration:
        request = customers_pb2.GetRegistrationRequest(msisdn=msisdn, currency=currency)
        return (await self.service.GetRegistration(request, Context())).registration
