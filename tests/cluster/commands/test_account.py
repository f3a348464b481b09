"""`kibubu account` on the demo: registrations, IDs, and a number's next holder."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from kibubu.customers.v1 import customers_pb2, customers_pb2_grpc

from cluster.setup.demo import AGENTS, DEMO_PIN
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.ids import new_id

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]


def test_an_agents_registration_is_seen_before_it_has_an_account(kibubu: Callable[..., str], operator: Caller) -> None:
    assert "no pending registration" in kibubu("account", "registration", "0729888001", fails=True)
    request = customers_pb2.RegisterRequest(
        request_id=new_id(), msisdn="0729888001", currency="KES", name="Zawadi Mwangi", agent_msisdn=AGENTS[0].phone,
        agent_pin=DEMO_PIN, identity=customers_pb2.Identity(id_number="88 800 001", birth_date="31121990"),
    )  # fmt: skip
    assert operator.leader(lambda c: customers_pb2_grpc.CustomersServiceStub(c).Register, request).status_name == "ok"
    shown = kibubu("account", "registration", "0729888001")
    for part in ("Zawadi Mwangi (no account yet)", "national_id 88800001, photo missing", "by agent Duka la Juma"):
        assert part in shown


def test_a_freed_number_is_registered_anew_without_the_old_holders_id(kibubu: Callable[..., str]) -> None:
    phone, card = "0729888002", ("--number", "88800002", "--born", "1990-12-31")
    first = kibubu("account", "register", phone, "Juma Ali")
    assert "the ID is recorded" in kibubu("account", "record-id", phone, *card)
    assert "born        1990-12-31" in kibubu("account", "registration", phone)
    assert "handle_used_by_another_account" in kibubu("account", "register", phone, "Neema Ali", fails=True)
    accounts = {first}
    for name in ("Neema Ali", "Juma Ali"):  # the second is a namesake of the first holder
        kibubu("account", "free-number", phone)
        accounts |= {kibubu("account", "register", phone, name) for _ in range(2)}
    assert len(accounts) == 3
    assert "no ID on record" in kibubu("account", "registration", phone, fails=True)
    assert "id_used_before" in kibubu("account", "record-id", phone, *card, fails=True)
    assert "approve" in kibubu("account", "change-number", phone, "0729888003")
