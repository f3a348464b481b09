"""How old, or how far ahead, a callback's signature may be."""

import base64
import hmac
from types import SimpleNamespace

import pytest

from cluster.operations import callback_listener
from cluster.operations.callback_listener import CLOCK_SKEW_S_MAX

SIGNED_S, KEY = 1_800_000_000, b"a key"


@pytest.mark.parametrize("sign", [1, -1], ids=["old", "ahead"])
@pytest.mark.parametrize("more_s", [0, 1])
def test_the_clocks_may_differ_so_much(monkeypatch, sign, more_s):
    now_s = SIGNED_S + sign * (CLOCK_SKEW_S_MAX + more_s)
    monkeypatch.setattr(callback_listener, "time", SimpleNamespace(time=lambda: now_s))
    signature = base64.b64encode(hmac.digest(KEY, b"id.%d.{}" % SIGNED_S, "sha256")).decode()
    headers = {"webhook-id": "id", "webhook-timestamp": str(SIGNED_S), "webhook-signature": f"v1,{signature}"}
    secret = f"whsec_{base64.b64encode(KEY).decode()}"
    assert callback_listener._is_signed(headers, b"{}", [secret]) == (not more_s)
