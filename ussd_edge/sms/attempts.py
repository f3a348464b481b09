"""This module makes one attempt to send an SMS, classifies the result, and adjusts the sending rate."""

from __future__ import annotations

import enum
import logging
from collections.abc import Callable

from ussd_edge.sms.interface import OnPart, SmsFailedError, SmsGateway, SmsOutageError, SmsRefusedError, SmsTooFastError
from ussd_edge.sms.queue import QueuedSms
from ussd_edge.sms.send_rate import SendRate

_log = logging.getLogger("kibubu.sms")


class Outcome(enum.Enum):
    SENT = "sent"
    FAILED = "failed"
    OUTAGE = "outage"
    THROTTLED = "throttled"
    REFUSED = "refused"
    TOO_OLD = "too_old"
    GONE = "gone"  # a restore removed its payment

    @property
    def label(self) -> str:
        """The label in the metrics, which count an outage as a failure."""
        return "failed" if self is Outcome.OUTAGE else self.value


async def attempt(
    gateway: SmsGateway, one: QueuedSms, on_part: OnPart, pace: SendRate, monotonic: Callable[[], float]
) -> Outcome:
    began_s = monotonic()
    try:
        await gateway.send(one.sms, on_part)
    except SmsRefusedError as error:
        _log.warning("SMS %s was rejected permanently: %s", one.sms.id, error)
        return Outcome.REFUSED
    except SmsTooFastError as error:
        pace.too_fast(began_s, monotonic(), error.retry_after_s)
        return Outcome.THROTTLED
    except SmsOutageError as error:
        if pace.pause(began_s, monotonic()):
            _log.warning("the SMS gateway is unavailable, so sending is paused: %s", error)
        return Outcome.OUTAGE
    except SmsFailedError as error:
        _log.warning("SMS %s was not sent, attempt %d: %s", one.sms.id, one.attempts + 1, error)
        return Outcome.FAILED
    except Exception as error:
        # Log only the error's type, because its message may quote the SMS.
        _log.error("SMS %s was not sent, attempt %d: %s", one.sms.id, one.attempts + 1, type(error).__name__)
        return Outcome.FAILED
    pace.taken()
    return Outcome.SENT
