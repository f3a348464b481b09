"""A leader that no majority confirms gives no final refusal, because its successor may have done the work."""

import pytest
from kibubu.payments.v1 import payments_pb2 as pb

from tests.service.one_node import PIN, raw
from tests.service.outputs.audit.bank import AMINA, Bank
from tests.service.street import AbortedError

STRANGER = "254799999999"
OF_STRANGER = {"request_id": raw(77), "currency": "KES", "msisdn": STRANGER}
UNKNOWN = {
    "StopPayment": {"payment_id": raw(77)},
    "ProposeReversal": {"payment_id": raw(78), "original_payment_id": raw(77)},
    "DecideProposal": {"proposal_id": "unknown"},
    "DecideBatch": {"batch_id": "unknown"},
    "SubmitBatch": {"batch_id": "new"},
    "MakePayment": {"payment": {"payment_id": raw(77)}, "answer": "1"},
    "ProposeResolution": {"payment_id": raw(77)},
    "ProposeAllocation": {},
    "ProposeSettlement": {},
    "ProposeIncomingResolution": {},
    **dict.fromkeys(("BlockAccount", "CheckBalance", "SetLanguage"), OF_STRANGER),
    "SetRepeatRule": {"request_id": raw(77), "currency": "KES"},
    "PayRows": {"batch_id": "unknown"},
}


@pytest.fixture
async def bank(tmp_path):
    bank = Bank(tmp_path)
    bank.node.read_index = lambda answer: answer(None)
    yield bank
    bank.close()


@pytest.mark.parametrize("method", UNKNOWN)
async def test_replaced_leader_does_not_say_that_something_is_unknown(bank, method):
    with pytest.raises(AbortedError, match="not the leader"):
        await bank.call(method, AMINA, **UNKNOWN[method])


@pytest.mark.parametrize("leads_again", [False, True])
async def test_replaced_leader_answers_only_the_payments_that_are_in_the_log(bank, leads_again):
    def confirm_in_a_later_term(answer):
        bank.node.term += 2
        answer(bank.store.applied_position)

    if leads_again:
        bank.node.read_index = confirm_in_a_later_term
    payments = [pb.MakePaymentRequest(payment=bank.payment(), pin=PIN) for _ in range(2)]
    payments[1].payment.payer_msisdn = STRANGER
    paid, undecided = (await bank.call("MakePayments", payments=payments)).items
    assert paid.outcome.status_name == "ok"
    assert (undecided.error_code, undecided.HasField("outcome")) == (14, False)
