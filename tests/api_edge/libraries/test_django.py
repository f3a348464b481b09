"""Runs django-daraja from PyPI, which cannot send an idempotency key. Only its base URL is changed."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from tests.api_edge.libraries.test_python import only_this_machine  # noqa: F401
from tests.api_edge.running import auth_of
from tests.api_edge.shop import Shop

Library = Callable[[str, str], Awaitable[Any]]
"""Calls a method of the library's client for KES 50, with a key that has the given `repeats` setting."""


def write_certificate(folder: Path) -> None:
    """The library encrypts the initiator's password with the provider's certificate, which Kibubu does not read."""
    key = rsa.generate_private_key(65_537, 2_048)
    name, day = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "test")]), datetime.fromisoformat("2026-01-01")
    certificate = x509.CertificateBuilder(name, name, key.public_key(), 1, day, day).sign(key, hashes.SHA256())
    folder.mkdir()
    (folder / "production.cer").write_bytes(certificate.public_bytes(serialization.Encoding.PEM))


@pytest.fixture
async def library(shop: Shop, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Library]:
    import django
    from django.conf import settings
    from django.core.management import call_command
    from django.db import connection

    if not settings.configured:
        database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
        settings.configure(
            INSTALLED_APPS=["django_daraja"], DATABASES={"default": database}, LOGGING_CONFIG=None, TIME_ZONE=None
        )
        django.setup()
    from django_daraja.mpesa import core, utils

    write_certificate(tmp_path / "certs")
    url, now = await shop.api.listen(shop.app), datetime.fromisoformat("2027-01-31T09:30")
    for module in (core, utils):
        monkeypatch.setattr(module, "api_base_url", lambda: f"{url}/")
    monkeypatch.setattr(core, "datetime", SimpleNamespace(now=lambda: now))  # every push has the same Timestamp
    monkeypatch.setattr("api_edge.dialects.daraja.repeats.time_ns", lambda: shop.town.now_ns)
    settings.BASE_DIR, settings.MPESA_ENVIRONMENT, settings.MPESA_SHORTCODE = (
        tmp_path,
        "production",
        shop.paybill.number,
    )
    settings.MPESA_PASSKEY = settings.MPESA_INITIATOR_USERNAME = settings.MPESA_INITIATOR_SECURITY_CREDENTIAL = "any"

    with ThreadPoolExecutor(1) as thread:  # a database in memory belongs to one thread
        loop = asyncio.get_running_loop()
        await loop.run_in_executor(thread, lambda: call_command("migrate", verbosity=0))

        async def call(method: str, repeats: str) -> Any:
            key = shop.api.key([shop.paybill], "sandbox", key_id="django-key", repeats=repeats)
            settings.MPESA_CONSUMER_KEY, settings.MPESA_CONSUMER_SECRET = auth_of(key)
            url = shop.receiver.url
            texts = ("Shop", "Sale", url) if method == "stk_push" else ("Withdrawal", url, "Wallet")
            return await loop.run_in_executor(thread, getattr(core.MpesaClient(), method), shop.phone, 50, *texts)

        yield call
        await loop.run_in_executor(thread, lambda: connection.connection.close())  # Django leaves it open.


async def test_two_equal_sales_are_both_paid(shop: Shop, library: Library) -> None:
    for sales in (1, 2):
        accepted, result = await library("stk_push", "REPEATS_REFUSE"), await shop.push_result()
        assert (result["CheckoutRequestID"], result["ResultCode"]) == (accepted.checkout_request_id, 0)
        assert shop.gained_minor == -5_000 * sales


@pytest.mark.parametrize(("repeats", "paid"), [("REPEATS_RETRY", 1), ("REPEATS_REFUSE", 1), ("REPEATS_PAY", 3)])
async def test_every_accepted_pay_out_is_paid(shop: Shop, library: Library, repeats: str, paid: int) -> None:
    codes = []
    for _ in range(3):
        answer = await library("business_payment", repeats)
        codes.append(answer.response_code or answer.error_code)
        if answer.response_code == "0":
            assert (await shop.result())["ConversationID"] == answer.conversation_id
    assert (codes, shop.gained_minor) == (["0"] * paid + ["500.002.1001"] * (3 - paid), 5_000 * paid)
