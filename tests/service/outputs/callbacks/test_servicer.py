"""Who sees and sets what of a business's callbacks."""

from __future__ import annotations

from base64 import b64decode
from typing import Any

import pytest
from kibubu.business.v1 import callbacks_pb2 as pb
from kibubu.business.v1.common_pb2 import REASON_FORBIDDEN, REASON_NOT_FOUND, REASON_UNAUTHENTICATED, Credential
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_READ

from node.outputs.callbacks import limits, servicer
from tests.service.api_keys.made import put_key
from tests.service.outputs.callbacks.office import Office


async def numbers(office: Office, **fields: Any) -> tuple[list[int], int]:
    await office.catch_up()
    page = await office.call("ListDeliveries", **fields)
    return [one.number for one in page.deliveries], page.next_after_number


async def test_all_since_a_moment_page_by_page(office: Office, monkeypatch: pytest.MonkeyPatch) -> None:
    office.end_operations(2)
    await office.drain()
    office.pass_time(60)
    office.end_operations(3)
    now_ns = office.town.now_ns
    assert await numbers(office, since_time_ns=now_ns, page_size=2) == ([3, 4], 4)
    assert await numbers(office, since_time_ns=now_ns, after_number=4) == ([5], 0)
    assert await numbers(office, since_time_ns=now_ns + 1) == await numbers(office, after_number=2**64 - 1) == ([], 0)
    await office.drain()
    for _ in range(2):
        await office.call("ResendDeliveries", since_time_ns=now_ns)
    assert [one.ticket.number for one in await office.drain()] == [3, 4, 5]
    monkeypatch.setattr(servicer, "LIST_WALK_MAX", 4)
    assert await numbers(office, state=pb.DELIVERY_STATE_FAILED) == ([], 4)


async def test_a_key_sees_its_own_and_with_the_right_those_of_its_accounts(office: Office) -> None:
    cashier = put_key(office.node, "shop", [office.till.account], rights=[RIGHT_COLLECT])
    reader = put_key(office.node, "shop", [office.paybill.account], rights=[RIGHT_READ])
    stranger = put_key(office.node, "other", [])
    office.end_operations()
    office.end_operations(key_id=cashier.key_id)
    office.end_operations(account_number=office.paybill.account)
    for credential, visible in ((cashier, [2]), (reader, [3]), (stranger, [])):
        assert await numbers(office, credential=credential, business="shop") == (visible, 0)
        for method in ("GetDelivery", "ResendDeliveries"):
            assert (await office.call(method, credential=credential, number=1)).refusal.reason == REASON_NOT_FOUND
    assert await numbers(office, role="operator", business="shop", credential=None) == ([1, 2, 3], 0)
    for method in ("GetSigningSecrets", "ChangeSigningSecret", "SwitchAddressOn"):
        assert (await office.call(method, credential=reader)).refusal.reason == REASON_FORBIDDEN
    for credential in (cashier, reader, stranger):
        office.credential = credential
        assert (await office.register()).refusal.reason == REASON_FORBIDDEN


async def test_an_edges_certificate_alone_gets_nothing(office: Office) -> None:
    for method in pb.DESCRIPTOR.services_by_name["CallbacksService"].methods_by_name:
        response = await office.call(method, credential=Credential(secret="guessed"), business="shop")
        assert (response.refusal.reason, len(response.ListFields())) == (REASON_UNAUTHENTICATED, 1)


async def test_two_secrets_sign_for_a_day_and_none_is_in_the_log(office: Office) -> None:
    (old,) = (await office.call("GetSigningSecrets")).secrets
    assert old not in (await office.call("GetSigningSecrets", credential=put_key(office.node, "other", []))).secrets
    changed = await office.call("ChangeSigningSecret", request_id=b"1")
    office.pass_time(limits.OVERLAP_S_DEFAULT - 1)
    assert await office.call("ChangeSigningSecret", request_id=b"1") == changed
    assert changed.secrets[1].secret == old.secret
    keys = [b64decode(one.secret.removeprefix("whsec_")) for one in changed.secrets]
    for signing in (keys, keys[:1]):
        office.end_operations()
        assert [list(one.signing_keys) for one in await office.drain()] == [signing]
        office.pass_time(1)
    log = b"".join(batch.entry for batch in office.store.export(1, office.store.applied_position, 1 << 30))
    assert not any(secret in log for secret in (*keys, b"whsec_"))
    assert len((await office.call("ChangeSigningSecret", request_id=b"2", overlap_s=0)).secrets) == 1
    office.end_operations()
    (parcel,) = await office.drain()
    assert len(parcel.signing_keys) == 1
    assert parcel.signing_keys[0] not in keys


@pytest.mark.parametrize("above", [0, 1])
async def test_limits(office: Office, above: int) -> None:
    responses = {
        "page_size": await office.call("ListDeliveries", page_size=limits.LIST_MAX + above),
        "overlap_s": await office.call("ChangeSigningSecret", request_id=b"1", overlap_s=limits.OVERLAP_S_MAX + above),
        "context": await office.register(context=b"x" * (limits.CONTEXT_BYTES_MAX + above)),
        "dialect": await office.register(dialect="x" * (limits.DIALECT_BYTES_MAX + above)),
        "validation_url": await office.register(validation_url="x" * (limits.URL_BYTES_MAX + above)),
    }
    assert [one.refusal.field for one in responses.values()] == [field * above for field in responses]
    office.end_operations()
    body, answer = b"b" * limits.BODY_KEPT_BYTES_MAX, b"a" * limits.ANSWER_KEPT_BYTES_MAX
    await office.report(await office.claim(), body=body + b"!" * above, answer=answer + b"!" * above)
    assert [(one.body, one.answer) for one in (await office.call("GetDelivery", number=1)).attempts] == [(body, answer)]


async def test_the_newest_attempts_are_shown_and_long_errors_are_cut(
    office: Office, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(servicer, "VERSIONS_SHOWN_MAX", 2)
    office.end_operations()
    for attempts, (letter, shown) in enumerate((("a", "a"), ("b", "ba"), ("c", "cb"))):
        await office.report(await office.claim(), 0, error=letter * (limits.TEXT_KEPT_CHARACTERS_MAX + attempts))
        office.pass_time(limits.PAUSES_S[attempts])
        found = await office.call("GetDelivery", number=1)
        assert [one.error for one in found.attempts] == [one * limits.TEXT_KEPT_CHARACTERS_MAX for one in shown]
        assert found.delivery.attempts == attempts + 1


async def test_the_newest_that_a_key_may_see_within_one_walk(office: Office, monkeypatch: pytest.MonkeyPatch) -> None:
    assert await numbers(office, newest_first=True) == ([], 0)
    reader = put_key(office.node, "shop", [office.paybill.account], rights=[RIGHT_READ])
    office.end_operations(account_number=office.paybill.account)
    office.end_operations(3)
    assert await numbers(office, newest_first=True, page_size=3) == ([4, 3, 2], 0)
    first = await office.call("ListDeliveries", newest_first=True, page_size=3)
    last = await office.call("ListDeliveries", newest_first=True, before_number=first.next_before_number)
    assert ([one.number for one in last.deliveries], last.next_before_number) == ([1], 0)
    for walk_max, expected in ((4, [1]), (3, [])):
        monkeypatch.setattr(servicer, "LIST_WALK_MAX", walk_max)
        assert await numbers(office, newest_first=True, credential=reader) == (expected, 0)


async def test_staff_name_a_business_and_a_business_s_person_cannot(office: Office) -> None:
    office.end_operations()
    assert await numbers(office, role="care", business="shop", credential=None) == ([1], 0)
    stranger = put_key(office.node, "other", [])
    assert await numbers(office, role="business", business="shop", credential=stranger) == ([], 0)
    assert (await office.call("ListDeliveries", "business", business="shop", credential=None)).HasField("refusal")
