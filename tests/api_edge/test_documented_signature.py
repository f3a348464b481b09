"""The verification function in docs/integrate/callbacks.md accepts exactly what the edge has signed."""

from __future__ import annotations

import base64
import re
import time
from pathlib import Path
from typing import Any

from api_edge.callbacks.courier import signed_headers

PAGE = Path(__file__).resolve().parents[2] / "docs" / "integrate" / "callbacks.md"
KEY, OTHER_KEY, BODY = b"k" * 32, b"o" * 32, b'{"status":"SUCCESSFUL"}'


def test_the_manuals_function_verifies_callbacks() -> None:
    names: dict[str, Any] = {}
    exec(re.findall(r"```python\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL)[-1], names)
    is_authentic, secret, now_s = names["is_authentic"], "whsec_" + base64.b64encode(KEY).decode(), int(time.time())
    assert is_authentic(secret, signed_headers([KEY], "id", now_s, BODY), BODY)
    assert is_authentic(secret, signed_headers([OTHER_KEY, KEY], "id", now_s, BODY), BODY)
    assert not is_authentic(secret, signed_headers([OTHER_KEY], "id", now_s, BODY), BODY)
    assert not is_authentic(secret, signed_headers([KEY], "id", now_s, BODY), BODY + b" ")
    assert not is_authentic(secret, signed_headers([KEY], "id", now_s - 3_600, BODY), BODY)
    assert not is_authentic(secret, {}, BODY)
