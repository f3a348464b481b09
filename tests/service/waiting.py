"""Turns on waits for unscored payments: from KES 500 a day, money for a new payee waits for 48 hours."""

from dataclasses import replace

from node.service.settings.protection import TERMS

WAIT_S = 48 * 3_600
WAITS = 'currency = "KES"\neffective = 2020-01-01T00:00:00Z\nwait_h = {}\nwarns_of_scams = {}\nwait_from_minor = {}\n'


def make_payments_wait(node, from_minor=50_000, *, warns=False, wait_h=48):
    body = WAITS.format(wait_h, str(warns).lower(), from_minor).encode()
    node.command(
        put_document={"kind": "protection", "key": TERMS.check_document("", body), "body": body, "author": "a"}
    )


async def release_request(street):
    """Make a payment that waits, and return the fields of a proposal to release it."""
    street.leader.pipeline.processor.risk = replace(risk := street.leader.pipeline.processor.risk, fraud=None)
    make_payments_wait(street.town.node)
    (stranger,) = street.town.parties([street.friend.kind])
    payment_id = street.new_id()
    assert (await street.pay(payment_id=payment_id, payee=stranger.phone)).wait_until_ns
    make_payments_wait(street.town.node, 0)
    street.leader.pipeline.processor.risk = risk
    return {"request_id": street.new_id(), "payment_id": payment_id, "reason": "The payer came with her ID"}
