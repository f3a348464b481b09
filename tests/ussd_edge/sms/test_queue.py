"""Whose text is next."""

from __future__ import annotations

from ussd_edge.sms.interface import Sms
from ussd_edge.sms.limits import IN_ORDER_ATTEMPTS
from ussd_edge.sms.sending import Queue, QueuedSms


def text(number: int, msisdn: str = "254712000001") -> QueuedSms:
    return QueuedSms(Sms(str(number), msisdn, "x", number))


def next_id(queue: Queue, now_s: float = 0.0) -> str:
    one = queue.take(now_s)
    return one.sms.id if one is not None else ""


def test_a_phone_gets_one_text_at_a_time_in_order_and_holds_up_nobody_else() -> None:
    queue, texts = Queue(), [text(1), text(2), text(3), text(4, "254712000002")]
    for one in (*texts, texts[0]):  # whoever comes twice is there once
        queue.add(one, 0.0)
    assert (len(queue), queue.oldest_ns) == (4, 1)
    assert [next_id(queue) for _ in range(3)] == ["1", "4", ""]
    queue.done(texts[0])
    queue.add(text(5), 0.0)
    for expected in (2, 3, 5):
        one = queue.take(0.0)
        assert one is not None
        assert one.sms.id == str(expected)
        assert next_id(queue) == ""
        queue.done(one)
    queue.done(texts[3])
    assert (len(queue), queue.oldest_ns, queue.next_due_s) == (0, 0, float("inf"))


def test_a_text_that_fails_again_and_again_lets_the_next_one_pass() -> None:
    queue, first, second = Queue(), text(1), text(2)
    queue.add(first, 0.0)
    queue.add(second, 0.0)
    for attempt in range(IN_ORDER_ATTEMPTS):
        assert next_id(queue, attempt) == "1"
        assert next_id(queue, attempt) == ""
        queue.again(first, attempt + 1.0)
    assert next_id(queue, IN_ORDER_ATTEMPTS - 0.5) == "2"
    assert next_id(queue, IN_ORDER_ATTEMPTS) == ""  # the first is due, behind the second
    queue.done(second)
    assert next_id(queue, IN_ORDER_ATTEMPTS) == "1"


def test_one_that_is_due_later_holds_up_none_that_came_after_it() -> None:
    queue = Queue()
    for number, due_s in enumerate((1.0, 9.0, 2.0, 9.0, 0.0)):
        queue.add(text(number, str(number)), due_s)
    assert queue.next_due_s == 0.0
    assert [next_id(queue, now_s) for now_s in (2, 2, 2, 2, 9, 9)] == ["4", "0", "2", "", "1", "3"]
