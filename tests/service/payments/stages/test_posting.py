import numpy as np

from node.ledger.records import PAYMENT
from node.ledger.statuses import FraudDecision, PaymentKind, PaymentStatus, PinVerdict
from node.payments.kinds import KINDS
from node.payments.tariffs import Fee
from node.service.payments.order import Order
from node.service.payments.rules import Risk, StagedPayment
from node.service.payments.stages.posting import record_of

STOPPABLE = PaymentStatus.MAY_STILL_BE_STOPPED
PAYMENT_ID = (7 << 100) | (1 << 70) | 3


def test_the_record_says_what_was_decided() -> None:
    order = Order(PAYMENT_ID, KINDS[PaymentKind.SEND_MONEY], 404, (1 << 64) - 1, 11, 11, 12, "", 50_000, b"ACC 9")
    risk = Risk(FraudDecision.ALLOW, 1_000_000, 0xDEADBEEF, 3, 0xFEDCBA98, (1, 2))
    payment = StagedPayment(
        order, fee=Fee(700, 91), tariff_version=20230729, stop_s=15, pin_verdict=PinVerdict.RIGHT, risk=risk,
        status=STOPPABLE, legs=slice(5, 8),
    )  # fmt: skip
    record = np.frombuffer(record_of(payment), PAYMENT)[0]
    expected = {
        "id_hi": PAYMENT_ID >> 64, "payer_account": 11, "payee_account": 12, "amount_minor": 50_000, "fee_minor": 700,
        "excise_minor": 91, "content_hash": (1 << 64) - 1, "first_transfer": 5, "kind": 1, "legs": 3,
        "decision": 1, "pin_verdict": 1, "score_ppm": 1_000_000, "model_version": 0xDEADBEEF, "reason_1": 1,
        "reason_2": 2, "reason_3": 0, "signer": 0, "tariff_version": 20230729, "ledger": 404, "thresholds_version": 3,
        "question": 0, "answer": 0, "stop_s": 15, "status": STOPPABLE,
    }  # fmt: skip
    assert {name: int(record[name]) for name in expected} == expected
    assert bytes(record["reference"]).rstrip(b"\0") == b"ACC 9"
    assert record["sight"] == 0xFEDCBA98
