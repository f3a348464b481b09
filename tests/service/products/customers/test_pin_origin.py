"""A change of the PIN is no reset, and hides none."""

from __future__ import annotations

from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import Column
from node.service.accounts.customer_records import last_reset_ns
from tests.service.one_node import PIN
from tests.service.products.customers.counter import DAY_S, NEW_PIN, OWN_PIN, Context, Counter


async def test_both_ways_of_changing_keep_the_time_of_the_last_reset(counter: Counter) -> None:
    account, store = await counter.join(), counter.leader.view.store
    for old_pin in (OWN_PIN, PIN):
        reset_ns = int(store.columns[account, Column.PIN_SET_NS])
        counter.wait(DAY_S)
        assert await counter.set_pin(await counter.call("CheckPin", pin=old_pin)) == "ok"
        request = payments_pb2.ChangePinRequest(**counter.fields(pin=NEW_PIN, new_pin=OWN_PIN))
        assert (await counter.payments.ChangePin(request, Context())).status_name == "ok"
        assert last_reset_ns(store, account) == reset_ns < store.columns[account, Column.PIN_SET_NS]
        await counter.update(reset_pin=PIN)
