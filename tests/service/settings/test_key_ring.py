"""Everything that was made under the PIN key, after its successor has come into force."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from kibubu.consents.v1.consents_pb2 import CONSENT_KIND_CODE
from kibubu.ledger.v1.ledger_pb2 import AccountUpdate, UpdateAccountsRequest
from kibubu.payments.v1.payments_pb2 import ChangePinRequest
from kibubu.raft.v1 import raft_pb2

from kibubu_shared.admin.access.certificates import write_secret
from kibubu_shared.process.key_formats import fingerprint_of, key_file_content
from node.ledger.tiers import NS
from node.outputs.callbacks.records import SALTS, next_salts, signing_keys
from node.payments import pin as pin_rules
from node.payments.rates import VALID_S_MAX
from node.products.vouchers.orders import secret_of
from node.service.api_keys.keys import TOKEN_LIFETIME_S, Keys
from node.service.payments.view import LedgerView
from node.service.settings.key_checks import KeyFile, PinKeyCheck
from node.service.settings.key_files import KeyFileError
from node.service.settings.key_ring import KEY, PIN_KEY_FINGERPRINT, SIGNING_DELAY_S_MAX
from tests.service.api_keys import test_servicer as api_keys
from tests.service.leader import Leader
from tests.service.one_node import PIN_KEY, OneNode
from tests.service.operations.instruments import batch, granted, row
from tests.service.operations.shop import Shop, ending, pay
from tests.service.products.customers.counter import NEW_PIN, OWN_PIN, Context, Counter
from tests.service.products.remittances.test_orders import Bureau
from tests.service.products.vouchers.test_orders import Office
from tests.service.served import running
from tests.service.settings.test_pin_key import runner
from tests.service.town import Town

SECOND, THIRD = b"2" * 32, b"3" * 32


@pytest.fixture(autouse=True)
def key_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> KeyFile:
    """Every leader of these tests holds two successors, of which none is in force at first."""
    write_secret(tmp_path / "keys" / "pin.key", key_file_content([PIN_KEY, SECOND, THIRD]))
    file = KeyFile(tmp_path / "keys" / "pin.key")
    for module in ("leader", "products.customers.counter", "api_keys.test_servicer"):
        monkeypatch.setattr(f"tests.service.{module}.PIN_KEY", file)
    return file


def bring_into_force(node: OneNode, key: bytes = SECOND) -> None:
    node.command(
        put_document=raft_pb2.PutDocument(
            kind=PIN_KEY_FINGERPRINT.name, key=KEY, body=fingerprint_of(key).encode(), author="k"
        )
    )


@pytest.fixture
async def counter(tmp_path: Path) -> AsyncIterator[Counter]:
    made = Counter(Town(tmp_path / "town"))
    await made.join()
    yield made
    made.store.close()


@pytest.fixture
async def shop(tmp_path: Path) -> AsyncIterator[Shop]:
    made = Shop(tmp_path / "shop")
    yield made
    await made.business.operations.writer.settle()
    made.store.close()


async def test_a_successor_waits_for_all_nodes_and_then_ends_one_without_it(
    node: OneNode, key_file: KeyFile, tmp_path: Path
) -> None:
    bring_into_force(node, PIN_KEY)  # as in a backup of before, too
    leader = Leader(node)
    ahead, behind = (PinKeyCheck(node.store, keys, tmp_path / "pin.key") for keys in (key_file, PIN_KEY))
    assert not await runner(node, ahead, leader, all_same=False).poll()
    ahead.check()
    behind.check()
    assert leader.view.pin_key == PIN_KEY
    assert await runner(node, ahead, leader).poll()
    assert leader.view.pin_key == THIRD
    ahead.check()
    with pytest.raises(KeyFileError, match="Copy that key"):
        behind.check()


def test_a_running_node_takes_only_a_whole_file_with_all_its_keys(key_file: KeyFile, tmp_path: Path) -> None:
    before = key_file.keys
    longer = key_file_content([*before, b"4" * 32])
    for content, problem in ((PIN_KEY, "lacks a key"), (b"4" * 32, "lacks a key"), (longer[:-9], "truncated")):
        write_secret(tmp_path / "keys" / "pin.key", content)
        key_file.reload()
        assert (key_file.keys, problem in key_file.problem) == (before, True)
    write_secret(tmp_path / "keys" / "pin.key", longer)
    key_file.reload()
    assert (len(key_file.keys), key_file.problem) == (4, "")


async def test_a_dormant_pin_stays_right_and_a_new_one_is_under_the_newest_key(counter: Counter) -> None:
    for key in (SECOND, THIRD):
        bring_into_force(counter.node, key)
        counter.wait(400 * 86_400)
    counter.elect()
    assert [await counter.try_pin(pin) for pin in (NEW_PIN, OWN_PIN)] == ["pin_wrong", "ok"]
    proof = await counter.call("CheckPin", pin=OWN_PIN)
    assert [await counter.set_pin(proof, pin) for pin in (OWN_PIN, NEW_PIN)] == ["new_pin_is_the_old_one", "ok"]
    stored = pin_rules.stored_verifier(counter.store.columns[counter.account()].tolist())
    assert stored == pin_rules.verifier(THIRD, counter.account(), NEW_PIN)
    assert [await counter.try_pin(pin) for pin in (OWN_PIN, NEW_PIN)] == ["pin_wrong", "ok"]


async def test_a_session_goes_on_and_its_repeats_count_once(counter: Counter) -> None:
    proof, wrong = await counter.call("CheckPin", pin=OWN_PIN), counter.fields(pin="9753")
    assert (await counter.call("CheckPin", **wrong)).tries_left == 2
    bring_into_force(counter.node)
    assert (await counter.call("CheckPin", **wrong)).tries_left == 2
    setting = counter.fields(permit=proof.permit, new_pin=NEW_PIN)
    assert (await counter.call("SetPin", **setting)).status_name == "ok"
    bring_into_force(counter.node, THIRD)
    again = await counter.call("SetPin", **setting)
    assert (again.status_name, again.duplicate) == ("ok", True)


async def test_a_repeated_change_of_pin_hears_its_first_answer(counter: Counter) -> None:
    own = ChangePinRequest(**counter.fields(pin=OWN_PIN, new_pin=NEW_PIN))
    reset = AccountUpdate(request_id=b"r" * 16, account_number=counter.agent.account, reset_pin=NEW_PIN)
    for key, of_reset in ((PIN_KEY, "ok"), (SECOND, "exists")):
        bring_into_force(counter.node, key)
        assert (await counter.payments.ChangePin(own, Context())).status_name == "ok"
        (result,) = (await counter._ledger.UpdateAccounts(UpdateAccountsRequest(updates=[reset]), Context())).results
        assert result.status_name == of_reset


async def test_a_voucher_keeps_its_secret_and_the_former_key_opens_no_later_one(node: OneNode) -> None:
    office = Office(node)
    secret = (await office.send(1)).voucher_secret
    bring_into_force(node)
    office.later(86_400)
    assert (await office.send(1)).voucher_secret == secret
    assert (await office.redeem(2, 1, secret)).status_name == "ok"
    later = await office.send(3)
    assert (await office.redeem(4, 3, secret_of(PIN_KEY, 3))).status_name == "voucher_secret_wrong"
    assert (await office.redeem(5, 3, later.voucher_secret)).status_name == "ok"


async def test_a_quote_holds_and_the_former_key_seals_none_a_day_later(node: OneNode) -> None:
    bureau = Bureau(node)
    quote = bureau.quote().quote
    bureau.leader.now_ns += (later_ns := (VALID_S_MAX + SIGNING_DELAY_S_MAX + 1) * NS)
    too_late = bureau.quote().quote
    bureau.leader.now_ns -= later_ns
    bring_into_force(node)
    assert (await bureau.pay(1, quote)).status_name == "ok"
    bureau.leader.now_ns += later_ns
    assert (await bureau.pay(2, too_late)).status_name == "quote_malformed"


async def test_a_code_pays_and_repeated_requests_are_no_duplicates(shop: Shop) -> None:
    code = (await granted(shop, CONSENT_KIND_CODE, amount_max_minor=15_000)).code
    bring_into_force(shop.node)
    orders = {"code": pay(shop.customer, shop.till, code=code), "batch": batch(row(shop.friend))}
    first = [ending(await shop.run(order, idempotency_key=name)) for name, order in orders.items()]
    assert first[0] == "completed"
    bring_into_force(shop.node, THIRD)
    shop.elect()
    assert [ending(await shop.submit(order, idempotency_key=name)) for name, order in orders.items()] == first
    assert ending(await shop.submit(batch(row(shop.friend, 2_000)), idempotency_key="batch")) == "duplicate"


async def test_tokens_last_their_time_and_signing_secrets_until_they_are_changed(tmp_path: Path) -> None:
    async with running(api_keys.Office(tmp_path)) as office:
        await office.put(api_keys.SECRET)
        node, view = office.node, Leader(office.node).view
        by_former_key = LedgerView(node.store, view.tariffs, PIN_KEY, view.time_ns)
        token, (secret,) = office.keys.new_token(api_keys.KEY_ID, api_keys.SECRET), signing_keys(view, "duka")
        bring_into_force(node)
        assert office.proves(token=token)
        await office.put(api_keys.NEW_SECRET, key_id="other-key")
        assert list(signing_keys(view, "duka")) == [secret]
        node.command(put_document=SALTS.put("duka", next_salts(view, "duka", b"salt", 60)).put_document)
        changed, overlapping = signing_keys(view, "duka")
        assert (overlapping, changed in signing_keys(by_former_key, "duka")) == (secret, False)
        await office.put_till(None, "newcomer")
        assert signing_keys(view, "newcomer") != signing_keys(by_former_key, "newcomer")
        office.passed_s = TOKEN_LIFETIME_S + SIGNING_DELAY_S_MAX + 1
        for keys, is_good in ((office.keys, True), (Keys(node.store, PIN_KEY, office.time_ns), False)):
            assert office.proves(token=keys.new_token(api_keys.KEY_ID, api_keys.SECRET)) is is_good
