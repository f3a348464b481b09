"""Africa's Talking bulk SMS: a form to /version1/messaging, an answer for each recipient.

Two sets of codes look alike. HTTP's status is about the account or the service and never ends a text: its 401 is a
wrong key. The recipient's statusCode, in an answer of 200 to 299, is about this text: its 401 is a hold for risk.
"""

from __future__ import annotations

from typing import Any

import httpx

from ussd_edge.sms.limits import GATEWAY_TIMEOUT_S, REFUSED_IN_A_ROW_MAX, SENDERS_DEFAULT
from ussd_edge.sms.seam import OnPart, Sms, SmsFailedError, SmsOutageError, SmsRefusedError, SmsTooFastError, ignore

_TAKEN = frozenset({100, 101, 102})
_NEVER = frozenset({403, 404, 406, 409})  # invalid, unsupported, on the blacklist, does not want to be disturbed
_GIVEN_UP = frozenset({401, 500, 501, 502})  # held for risk, internal error, gateway's error, rejected by the gateway
_NO_CREDIT = 405
_HTTP_OUTAGES = frozenset({401, 502, 503, 504})  # any other status may be one text's doing, and holds up no other


class AfricasTalkingSms:
    def __init__(
        self, url: str, username: str, api_key: str, sender: str = "", *, connections: int = SENDERS_DEFAULT
    ) -> None:
        self._url = url
        self._form = {"username": username, "bulkSMSMode": "1"} | ({"from": sender} if sender else {})
        self._given_up_on: set[str] = set()  # phones, since a text was last taken
        self._http = httpx.AsyncClient(
            headers={"apiKey": api_key, "Accept": "application/json"},
            timeout=GATEWAY_TIMEOUT_S,
            limits=httpx.Limits(max_connections=connections),
        )

    async def send(self, sms: Sms, on_part: OnPart = ignore) -> None:
        form = self._form | {"to": f"+{sms.msisdn}", "message": sms.text}
        try:
            answer = await self._http.post(self._url, data=form)
        except (httpx.ConnectError, httpx.ConnectTimeout) as error:
            raise SmsOutageError(f"no connection: {type(error).__name__}") from error
        except httpx.HTTPError as error:
            raise SmsFailedError(f"no answer: {type(error).__name__}") from error
        if not answer.is_success:
            raise _http_error(answer)
        code = _status_code(answer)
        if code in _NEVER or (code in _GIVEN_UP and self._is_one_of_few(sms.msisdn)):
            raise SmsRefusedError(f"status code {code}")
        if code not in _TAKEN:
            raise (SmsOutageError if code == _NO_CREDIT else SmsFailedError)(f"status code {code}")
        self._given_up_on.clear()

    async def close(self) -> None:
        await self._http.aclose()

    def _is_one_of_few(self, msisdn: str) -> bool:
        """A provider that gives up on phone after phone is out of order, and the receipts must outlast that."""
        if len(self._given_up_on) >= REFUSED_IN_A_ROW_MAX:
            return False
        self._given_up_on.add(msisdn)
        return True


def _http_error(answer: httpx.Response) -> SmsFailedError:
    reason = f"HTTP {answer.status_code}"
    if answer.status_code == httpx.codes.TOO_MANY_REQUESTS:
        seconds = answer.headers.get("Retry-After", "")
        return SmsTooFastError(reason, float(seconds) if seconds.isdecimal() else 0.0)
    return SmsOutageError(reason) if answer.status_code in _HTTP_OUTAGES else SmsFailedError(reason)


def _status_code(answer: httpx.Response) -> int:
    """Of the only recipient; 0 = the answer has none, which is how a wrong sender or an empty account is told."""
    try:
        content: Any = answer.json()
        recipients = content["SMSMessageData"]["Recipients"]
        return int(recipients[0]["statusCode"]) if recipients else 0
    except (ValueError, KeyError, TypeError, IndexError) as error:
        raise SmsFailedError("the answer is not in the form that was agreed") from error
