"""Keys as operators change them, and what their secrets and tokens prove afterwards."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest
from kibubu.business.v1 import keys_pb2 as k
from kibubu.business.v1 import keys_pb2_grpc
from kibubu.business.v1.common_pb2 import Credential
from kibubu.raft.v1 import raft_pb2

from node.service.api_keys import keys
from node.service.api_keys.keys import Keys
from node.service.approvals.maker_checker import Decision
from node.service.approvals.proposals import Proposals
from node.service.rpc.admission import Admission
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.raft_waits import ReadBarrier
from node.servicers.api_keys import KeysServicer
from tests.service.limits.borders import at_most, text_of
from tests.service.one_node import PIN_KEY, START_NS
from tests.service.served import ServedNode, running

KEY_ID, SECRET, NEW_SECRET = "first-key", "the-first-secret", "the-second-secret"
TILL = {"kind": "till", "number": "123456", "currency": "KES"}
PAYBILL = {"kind": "paybill", "number": "888880", "currency": "KES"}
TERMS = {
    "key_id": KEY_ID, "business": "duka", "holder": "Wanjiru", "accounts": [TILL],
    "rights": [k.RIGHT_PAY_OUT, k.RIGHT_READ], "daily_max_minor": {"KES": 1_000},
}  # fmt: skip


class Office(ServedNode):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder, keys_pb2_grpc.KeysServiceStub)
        self.people, self.passed_s, store = self.node.people(), 0, self.node.store
        admission = Admission(self.node, self.metrics, leader_address=lambda: "", time_ns=self.time_ns)
        self.keys, self._proposals = Keys(store, PIN_KEY, self.time_ns), Proposals(store, admission, self.time_ns)
        servicer = KeysServicer(self.keys, store, admission, ReadBarrier(self.node, str), self.guard, self.time_ns)
        self.serve(keys_pb2_grpc.add_KeysServiceServicer_to_server, servicer)
        self.amina = self.stub("operator", "amina")

    def time_ns(self) -> int:
        return START_NS + self.passed_s * 10**9

    async def put(self, secret: str = "", overlap_s: int = 0, **changes: Any) -> k.PutKeyResponse:
        document = self.keys.record(changes.get("key_id", KEY_ID))
        key = k.Key(**(TERMS | {"version": document.version if document else 0} | changes))
        return await self.amina.PutKey(k.PutKeyRequest(key=key, secret=secret, former_secret_lifetime_s=overlap_s))

    async def put_till(self, above_minor: int | None, business: str = "") -> str:
        request = k.PutBusinessAccountRequest(account=TILL | {"approval_above_minor": above_minor}, business=business)
        return (await self.amina.PutBusinessAccount(request)).proposal_id

    def proves(self, **credential: str) -> bool:
        return self.keys.check(Credential(**credential)) is not None

    def ask_for_two_persons(self) -> None:
        put = raft_pb2.PutDocument(kind="two_persons", key="all", body=b'accounts = ["pin"]', author="amina")
        self.node.command(put_document=put)

    async def decide(self, proposal_id: str, person: str, *, approve: bool = True) -> None:
        stored = self._proposals.find(proposal_id)
        await self._proposals.decide(
            stored, Decision(person, "operator", approve, self._proposals.described(stored).digest)
        )


@pytest.fixture
async def office(tmp_path: Path) -> AsyncIterator[Office]:
    async with running(Office(tmp_path)) as office:
        await office.put(SECRET)
        yield office


async def test_only_a_hash_is_kept_and_a_repeat_changes_nothing(office: Office) -> None:
    assert (await office.put(SECRET, version=0)).key.version == 1
    assert SECRET.encode() not in office.keys.record(KEY_ID).body
    assert office.proves(secret=SECRET)
    assert office.proves(key_id=KEY_ID, secret=SECRET)
    assert not any(office.proves(**wrong) for wrong in ({}, {"key_id": KEY_ID}, {"key_id": "x", "secret": SECRET}))


async def test_a_token_counts_on_every_node_for_its_lifetime_and_cannot_be_changed(office: Office) -> None:
    await office.put(NEW_SECRET, key_id="other-key")
    token = Keys(office.node.store, PIN_KEY, office.time_ns).new_token(KEY_ID, SECRET)
    foreign = Keys(office.node.store, b"another cluster", office.time_ns).new_token(KEY_ID, SECRET)
    for wrong in (foreign, token.replace("first", "other"), token.replace(".1", ".2", 1), "é"):
        assert not office.proves(token=wrong)
    office.passed_s = keys.TOKEN_LIFETIME_S - 1
    assert office.proves(token=token)
    office.passed_s += 1
    assert not office.proves(token=token)


@pytest.mark.parametrize("overlap_s", [0, 100])
async def test_the_former_secret_and_its_tokens_end_after_the_overlap(office: Office, overlap_s: int) -> None:
    token = office.keys.new_token(KEY_ID, SECRET)
    await office.put(NEW_SECRET, overlap_s)
    office.passed_s = 99
    await office.put(requests_per_s_max=7)  # a later change does not prolong it
    assert office.proves(secret=SECRET) == office.proves(token=token) == bool(overlap_s)
    office.passed_s = 101
    assert not office.proves(secret=SECRET)
    assert not office.proves(token=token)
    assert office.proves(secret=NEW_SECRET)


async def test_a_key_loses_an_account_that_goes_to_another_business_or_loses_its_number(office: Office) -> None:
    await office.put(accounts=[PAYBILL, TILL])
    assert [account.kind for account in office.keys.find(KEY_ID).accounts] == ["paybill", "till"]
    await office.put_till(None, "rival")
    assert [account.kind for account in office.keys.find(KEY_ID).accounts] == ["paybill"]
    office.node.put_rules()
    handle = raft_pb2.AccountHandle(key="paybill", value="888880")
    office.node.command(remove_handle=raft_pb2.RemoveHandle(account_number=office.people["paybill"], handle=handle))
    assert not office.keys.find(KEY_ID).accounts


async def test_a_bad_request_changes_nothing_and_names_its_field(office: Office) -> None:
    position, new = office.node.store.applied_position, {"key_id": "other-key", "secret": NEW_SECRET}
    for changes, message in (
        (new | {"business": "rival"}, "account: till 123456 belongs to duka"),
        (new | {"secret": SECRET}, "secret: must not have been used for any other"),
        (new | {"secret": "x" * 15}, "secret: must be 16"),
        (new | {"key_id": "a/b"}, "key_id: "),
        (new | {"business": "Duka Ltd"}, "business: must be"),
        ({"business": "rival"}, "business: this key belongs to duka"),
        ({"accounts": [TILL | {"kind": "msisdn", "number": "254712000001"}]}, "account: must be one of till"),
        ({"accounts": [TILL | {"currency": "UGX"}]}, "account: there is no till 123456 in UGX"),
        ({"accounts": [TILL | {"number": ""}]}, "account: there is no"),
        ({"rights": [77]}, "rights: "),
        ({"holder": " "}, "holder: "),
        ({"daily_max_minor": {"KES": -1}}, "daily_max_minor: "),
        ({"holder": "Other", "version": 5}, "version: "),
    ):
        with pytest.raises(grpc.aio.AioRpcError, match=message):
            await office.put(**changes)
    for role in ("api", "edge"):
        with pytest.raises(grpc.aio.AioRpcError, match="may not call"):
            await office.stub(role).PutKey(k.PutKeyRequest())
    assert office.node.store.applied_position == position


async def test_each_limit(office: Office) -> None:
    await at_most(keys.HOLDER_BYTES_MAX, lambda size: office.put(holder=text_of(size)))
    await at_most(keys.KEY_ACCOUNTS_MAX, lambda size: office.put(accounts=[TILL] * size))
    await at_most(keys.REQUESTS_PER_S_MAX, lambda size: office.put(requests_per_s_max=size))
    await at_most(keys.FORMER_SECRET_LIFETIME_S_MAX, lambda size: office.put(NEW_SECRET, size))


async def test_under_two_persons_one_operator_can_only_take_away(office: Office) -> None:
    await office.put_till(500)
    office.ask_for_two_persons()
    before = office.keys.find(KEY_ID)
    for more in (
        {"secret": NEW_SECRET}, {"holder": "Amina"}, {"accounts": [TILL, PAYBILL]}, {"rights": [k.RIGHT_APPROVE]},
        {"daily_max_minor": {"KES": 1_001}}, {"daily_max_minor": {}},
    ):  # fmt: skip
        assert (await office.put(**more)).proposal_id
    assert all([await office.put_till(501), await office.put_till(None), await office.put_till(500, "rival")])
    assert office.keys.find(KEY_ID) == before
    assert not office.proves(secret=NEW_SECRET)
    assert not await office.put_till(0)
    assert not (await office.put(rights=[k.RIGHT_READ], daily_max_minor={"KES": 999})).proposal_id


async def test_a_new_key_works_once_another_operator_has_approved(office: Office) -> None:
    office.ask_for_two_persons()
    proposal_id = (await office.put(NEW_SECRET, key_id="other-key")).proposal_id
    with pytest.raises(InvalidRequestError, match="another person"):
        await office.decide(proposal_id, "Amina")
    assert not office.proves(secret=NEW_SECRET)
    await office.decide(proposal_id, "baraka")
    assert office.keys.check(Credential(secret=NEW_SECRET)).message.author == "amina and baraka"
    await office.decide((await office.put(holder="Amina")).proposal_id, "baraka", approve=False)
    with pytest.raises(grpc.aio.AioRpcError, match="baraka has already decided"):
        await office.put(holder="Amina")


async def test_nothing_brings_a_withdrawn_key_back(office: Office) -> None:
    office.ask_for_two_persons()
    token, proposal_id = office.keys.new_token(KEY_ID, SECRET), (await office.put(NEW_SECRET)).proposal_id
    assert office.proves(token=token)
    await office.put(withdrawn=True)
    await office.decide(proposal_id, "baraka")
    assert not any([office.proves(secret=SECRET), office.proves(secret=NEW_SECRET), office.proves(token=token)])
    with pytest.raises(grpc.aio.AioRpcError, match="revoked permanently"):
        await office.put()
