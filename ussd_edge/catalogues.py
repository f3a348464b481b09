"""This module loads the compiled gettext catalogues of screens and SMS, and finds each phone's language.

A customer's choice is stored in the ledger, so that screens and SMS agree, and is cached in the session store. The
choice of a number without an account is only in the session store.
"""

from __future__ import annotations

import asyncio
import contextlib
import gettext
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from types import MappingProxyType

from kibubu.payments.v1 import payments_pb2

from kibubu_client import Client, KibubuError, id_bytes, new_id
from kibubu_client.currencies import Currency
from ussd_edge.ledger.caches import PhoneReader
from ussd_edge.limits import LANGUAGE_DEADLINE_S, LANGUAGE_REMEMBERED_S_MAX, LANGUAGE_S_MAX, LANGUAGE_UNKNOWN_S_MAX
from ussd_edge.menu.layouts import CLASSIC, Layout
from ussd_edge.menu.texts import ENGLISH, LANGUAGES, Sentences
from ussd_edge.menu.words import Words
from ussd_edge.septets import without_marks
from ussd_edge.store import Records, StoreDownError

FOLDER = Path(__file__).resolve().parent / "locale"
MENU_DOMAIN, SMS_DOMAIN, STATEMENT_DOMAIN = "kibubu", "sms", "statement"
SOURCE_LANGUAGE = "en"  # the language of the source code
# The GSM alphabet has Yoruba's low tones, but few of its high tones and none of its dots. Partial marks would mislead,
# so all are left out, as people do when they write an SMS.
_WRITTEN_WITHOUT_MARKS = frozenset({"yo"})


def load_words(currency: Currency, customer_care: str = "", layout: Layout = CLASSIC) -> Mapping[str, Words]:
    """Return the screen texts by language. Raises OSError if a compiled catalogue is missing."""
    return MappingProxyType(
        {
            language: Words(currency, load_catalogue(MENU_DOMAIN, language), customer_care, layout, language)
            for language in layout.languages
        }
    )


def load_sentences() -> Mapping[str, Sentences]:
    """Return the SMS texts by language. Raises OSError if a compiled catalogue is missing."""
    return MappingProxyType({language: load_catalogue(SMS_DOMAIN, language) for language in LANGUAGES})


def load_catalogue(domain: str, language: str) -> Sentences:
    if language == SOURCE_LANGUAGE:
        return ENGLISH
    catalogue = gettext.translation(domain, FOLDER, [language])
    if language not in _WRITTEN_WITHOUT_MARKS:
        return Sentences(catalogue.gettext, catalogue.ngettext)
    return Sentences(
        lambda text: without_marks(catalogue.gettext(text)),
        lambda one, many, count: without_marks(catalogue.ngettext(one, many, count)),
    )


@dataclass(frozen=True, slots=True)
class Languages:
    """Reads and stores each phone's language.

    If the store or the ledger is down, the choice may be lost, but the step succeeds.
    """

    client: Client
    records: Records
    currency: str
    default: str  # the language of a phone whose choice is not known
    offered: Collection[str]

    async def language_of(self, reader: PhoneReader) -> str:
        try:
            stored = await self.records.get(("language", reader.msisdn), str, LANGUAGE_S_MAX)
        except StoreDownError:
            stored = None
        if stored and stored in self.offered:
            return stored
        try:
            chosen, seconds_max = await reader.language(), LANGUAGE_REMEMBERED_S_MAX
        except KibubuError:
            chosen, seconds_max = "", LANGUAGE_UNKNOWN_S_MAX
        language = chosen if chosen in self.offered else self.default
        await self._remember(reader.msisdn, language, seconds_max)
        return language

    async def choose(self, msisdn: str, language: str) -> None:
        request = payments_pb2.SetLanguageRequest(
            request_id=id_bytes(new_id()), msisdn=msisdn, currency=self.currency, language=language
        )
        seconds_max = LANGUAGE_S_MAX
        with contextlib.suppress(KibubuError, TimeoutError):
            async with asyncio.timeout(LANGUAGE_DEADLINE_S):
                answer = await self.client.set_language(request)
            if answer.status_name == "ok":
                seconds_max = LANGUAGE_REMEMBERED_S_MAX
        await self._remember(msisdn, language, seconds_max)

    async def _remember(self, msisdn: str, language: str, seconds_max: int) -> None:
        try:
            await self.records.put(("language", msisdn), language, seconds_max)
        except StoreDownError:
            return
