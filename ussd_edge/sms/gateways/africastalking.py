"""This module sends SMS through the Africa's Talking bulk API, which takes a form and returns a status for each
recipient.

Two sets of codes look alike. The HTTP status concerns the account or the service, and never discards a message: its 401
is a wrong key. The recipient's statusCode, in a 2xx response, concerns this message: its 401 is a risk hold.
"""

from __future__ import annotations

import json
import logging
from http import HTTPStatus
from urllib.parse import quote_plus, urlencode

import aiohttp
from yarl import URL

from kibubu_shared.process.http_client import open_session
from ussd_edge.sms import interface
from ussd_edge.sms.interface import OnPart, Sms, SmsFailedError, SmsOutageError, ignore
from ussd_edge.sms.limits import GATEWAY_TIMEOUT_S, REFUSED_IN_A_ROW_MAX, SENDERS_DEFAULT

_ACCEPTED = frozenset({100, 101, 102})
_PERMANENT = frozenset({403, 404, 406, 409})  # invalid number, unsupported number, blacklisted, do not disturb
_UNDELIVERED = frozenset({401, 500, 501, 502})  # risk hold, internal error, gateway error, rejected by the gateway
_INVALID_SENDER, _NO_CREDIT = 402, 405
_HTTP_OUTAGES = frozenset({401, 502, 503, 504})  # any other status may be caused by one message, and delays no other
_FORM = "application/x-www-form-urlencoded"
_log = logging.getLogger("kibubu.sms")


class AfricasTalkingSms:
    def __init__(
        self,
        url: str,
        username: str,
        api_key: str,
        sender: str = "",
        *,
        connections: int = SENDERS_DEFAULT,
        logs_message_ids: bool = False,
    ) -> None:
        self._url = URL(url)
        self._form = urlencode({"username": username, "bulkSMSMode": "1"} | ({"from": sender} if sender else {}))
        self._failed_phones: set[str] = set()  # the phones that failed since the last accepted message
        self._logs_message_ids = logs_message_ids
        headers = {"apiKey": api_key, "Accept": "application/json", "Content-Type": _FORM}
        self._http = open_session(
            self._url, headers, timeout_s=GATEWAY_TIMEOUT_S, connections=connections, follows_proxy=True
        )

    async def send(self, sms: Sms, on_part: OnPart = ignore) -> None:
        form = f"{self._form}&to=%2B{quote_plus(sms.msisdn)}&message={quote_plus(sms.text)}"
        try:
            async with self._http.post(self._url, data=form.encode(), allow_redirects=False) as answer:
                content = await answer.read()
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
            raise SmsOutageError(f"no connection: {type(error).__name__}") from error
        except aiohttp.ClientError as error:
            raise SmsFailedError(f"no answer: {type(error).__name__}") from error
        if not HTTPStatus.OK <= answer.status < HTTPStatus.MULTIPLE_CHOICES:
            raise _http_error(answer)
        code, message_id = _result_in(content)
        if code == _INVALID_SENDER:  # It may be unknown to one network only, and must not hold up the others.
            raise SmsFailedError(f"status code {code}: the provider does not accept gateway.sender for this number")
        if code in _PERMANENT or (code in _UNDELIVERED and self._is_isolated_failure(sms.msisdn)):
            raise interface.SmsRefusedError(f"status code {code}")
        if code not in _ACCEPTED:
            raise (SmsOutageError if code == _NO_CREDIT else SmsFailedError)(f"status code {code}")
        self._failed_phones.clear()
        if self._logs_message_ids:
            _log.info("SMS %s has the provider's message ID %s", sms.id, message_id)

    async def close(self) -> None:
        await self._http.close()

    def _is_isolated_failure(self, msisdn: str) -> bool:
        """Return whether only a few phones have failed in a row.

        If many fail, the provider is at fault, and the messages must be retried.
        """
        if len(self._failed_phones) >= REFUSED_IN_A_ROW_MAX:
            return False
        self._failed_phones.add(msisdn)
        return True


def _http_error(answer: aiohttp.ClientResponse) -> SmsFailedError:
    reason = f"HTTP {answer.status}"
    if answer.status == HTTPStatus.TOO_MANY_REQUESTS:
        seconds = answer.headers.get("Retry-After", "")
        return interface.SmsTooFastError(reason, float(seconds) if seconds.isdecimal() else 0.0)
    return SmsOutageError(reason) if answer.status in _HTTP_OUTAGES else SmsFailedError(reason)


def _result_in(content: bytes) -> tuple[int, str]:
    """Return the status code and message ID of the only recipient.

    A response without a recipient has code 0, unless it reports an invalid sender ID.
    """
    try:
        data = json.loads(content)["SMSMessageData"]
        if recipients := data["Recipients"]:
            return int(recipients[0]["statusCode"]), str(recipients[0].get("messageId", ""))
        return _INVALID_SENDER if data.get("Message") == "InvalidSenderId" else 0, ""
    except (ValueError, KeyError, TypeError, IndexError) as error:
        raise SmsFailedError("the provider's response has an unexpected format") from error
