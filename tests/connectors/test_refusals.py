"""Every documented code of a provider, and which answers open the circuit breaker."""

import pytest
from kibubu.rails.v1 import rails_pb2 as pb

from connectors.partner import FAULTS_TO_OPEN
from connectors.simulator import network
from tests.connectors.rig import PARTNER_OF, PAYMENT_OF, PREFIX_OF

DUPLICATE = "A duplicate request was received within the last 5 minutes"
LEAVE_IT_OPEN = {DUPLICATE, "CUSTOM_IDENTIFIER_ALREADY_USED", "001", "014", "015", "044", "083", "089", "099"}
LEAVE_IT_OPEN |= {"AB05", "AB06", "AG09", "AM05", "DU01", "DU02", "DU03", "DU04", "DU05", "DUPL", "RF01"}
AFFECT_EVERYBODY = {
    "Insufficient Credit", "Airtime is not enabled for this account", "TOKEN_EXPIRED", "INSUFFICIENT_BALANCE",
    "MAX_DAILY_TRANSACTION_AMOUNT_REACHED", "MAX_DAILY_TRANSACTION_COUNT_REACHED", "ACCOUNT_NOT_FOUND",
    "INACTIVE_ACCOUNT", "018", "021", "022", "023", "024", "027", "083", "087", "AM04",
}  # fmt: skip


async def answered(rig, provider, code, payers):
    """Send a payment of each payer. Return the last outcome, and whether the breaker is then open."""
    partner, number = rig.connector.partners[PARTNER_OF[provider]], network.CODES[provider].index(code) + 1
    partner._breaker.record(0, is_fault=False)
    to = f"{PREFIX_OF[provider]}{network.MARK}{number:03d}"
    field = {"vtpass": "bill", "bank": "bank"}.get(provider)
    for payer in payers:
        claim = pb.Claim(
            payment_id=bytes(range(16)), action=pb.ACTION_SEND, amount_minor=5_000, currency="KES", payer_account=payer,
            create_time_ns=rig.exchange.leader.now_ns, sender={"name": "Ada", "number": "254712000001"},
            **{field: {"account": to, "code": "1"}} if field else {"airtime": {"msisdn": to}},
        )  # fmt: skip
        report = await partner.carry_out(claim, rig.clock() + 60)
    return report.outcome, not partner.capacity(10).sends_max


@pytest.mark.parametrize("provider", PARTNER_OF)
async def test_every_refusal_refunds_and_only_a_fault_opens_the_breaker(rig, provider, monkeypatch):
    monkeypatch.setattr("connectors.partner.FAULTS_TO_OPEN", 1)
    wrong = []
    for code in network.CODES[provider]:
        outcome, is_open = await answered(rig, provider, code, [1])
        wanted = (
            (pb.OUTCOME_UNKNOWN, pb.OUTCOME_ACCEPTED)
            if code in LEAVE_IT_OPEN
            else (pb.OUTCOME_FAILED, pb.OUTCOME_REVERSED)
        )
        wrong += [code] * (outcome not in wanted or is_open != (code in AFFECT_EVERYBODY))
    assert wrong == []


@pytest.mark.parametrize("message", ["Internal Server Error", "The request timed out"])
async def test_failure_of_the_provider_itself_is_not_a_refusal(rig, message, monkeypatch):
    monkeypatch.setitem(network.CODES, "africastalking", [*network.CODES["africastalking"], message])
    assert (await answered(rig, "africastalking", message, [1]))[0] == pb.OUTCOME_UNKNOWN


@pytest.mark.parametrize(("provider", "code"), [("reloadly", "NEW_CODE"), ("vtpass", "018"), ("bank", "AM04")])
async def test_one_payer_cannot_open_the_breaker_with_an_unknown_code_or_a_large_amount(
    rig, provider, code, monkeypatch
):
    monkeypatch.setitem(network.CODES, provider, [code])
    assert not (await answered(rig, provider, code, [7] * 2 * FAULTS_TO_OPEN))[1]
    assert (await answered(rig, provider, code, range(1, FAULTS_TO_OPEN + 1)))[1]
    await rig.restart()
    for number in range(1, FAULTS_TO_OPEN + 2):  # The leader names the payer in each claim.
        await rig.exchange.buy(
            number, f"{PREFIX_OF[provider]}999001", amount_minor=5_000 + 100 * number, **PAYMENT_OF.get(provider, {})
        )
        await rig.work()
        assert await rig.state(number) != pb.STATE_RESERVED
