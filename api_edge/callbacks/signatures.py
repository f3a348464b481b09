"""Signs callbacks with the headers of the Standard Webhooks convention."""

from __future__ import annotations

import hmac
from base64 import b64encode
from collections.abc import Iterable


def signed_headers(keys: Iterable[bytes], event_id: str, time_s: int, body: bytes) -> dict[str, str]:
    """Return the webhook headers with one signature for each key. A receiver needs to verify only one of them."""
    content = f"{event_id}.{time_s}.".encode() + body
    signatures = " ".join("v1," + b64encode(hmac.digest(key, content, "sha256")).decode() for key in keys)
    return {"webhook-id": event_id, "webhook-timestamp": str(time_s), "webhook-signature": signatures}
