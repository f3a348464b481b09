"""A connector's call may have more claims and reports than one submission to the log holds."""

import pytest
from kibubu.rails.v1 import rails_pb2 as pb

from node.ledger import ruleset
from node.ledger.entry import COMMANDS_BYTES_MAX
from node.products.rails.jobs.engine import BATCH_MAX, CLAIMS_MAX
from node.service.rpc.auth import MESSAGE_BYTES_MAX
from tests.service.products.rails.exchange import Exchange, raw

NUMBERS = range(1, CLAIMS_MAX + 1)
WIDE = "\U0001f600"  # four bytes
AMOUNT_MINOR = 1_000
CLAIM = {"capacities": [{"partner": "alpha", "sends_max": CLAIMS_MAX}], "claim_id": b"c" * 16}


@pytest.fixture
async def claimed(node):
    exchange = Exchange(node)
    for number in NUMBERS:
        assert (await exchange.buy(number, amount_minor=AMOUNT_MINOR)).status_name == "provider_has_not_answered"
    response = await exchange.call("ClaimPayments", "connector/a", **CLAIM)
    assert len(response.claims) == response.batch_max == CLAIMS_MAX
    return exchange


async def test_larger_calls_are_offered_only_once_no_older_node_can_lead(node):
    exchange = Exchange(node)
    node.put_rules(ruleset.SAFEGUARDS)
    assert (await exchange.call("ClaimPayments", "connector/a")).batch_max == BATCH_MAX


async def test_retry_of_a_full_claim_gets_every_send_from_the_next_leader(claimed):
    claimed.new_leader()
    response = await claimed.call("ClaimPayments", "connector/a", **CLAIM)
    assert {(one.payment_id, one.action) for one in response.claims} == {(raw(one), pb.ACTION_SEND) for one in NUMBERS}


@pytest.mark.parametrize("is_batch_refused", [False, True])
async def test_largest_call_of_reports_is_recorded(claimed, monkeypatch, is_batch_refused):
    async def refuse(*batches):
        return [False] * len(batches)

    if is_batch_refused:
        monkeypatch.setattr(claimed.engine, "advance", refuse)
    texts = {"provider_reference": WIDE * 100, "detail": WIDE * 200, "memo": WIDE * 80, "tokens": [WIDE * 40] * 4}
    reports = [{"payment_id": raw(one), "partner": "alpha", "outcome": pb.OUTCOME_SETTLED, **texts} for one in NUMBERS]
    assert COMMANDS_BYTES_MAX < pb.ReportOutcomesRequest(reports=reports).ByteSize() <= MESSAGE_BYTES_MAX
    response = await claimed.call("ReportOutcomes", "connector/a", reports=reports)
    assert response.states == [pb.STATE_SETTLED] * CLAIMS_MAX
    assert claimed.money() == (CLAIMS_MAX * AMOUNT_MINOR,) * 2
