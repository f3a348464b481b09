"""What a leader says of a new version of a document."""

from __future__ import annotations

import pytest

from node.service.settings.documents import KINDS
from node.storage.tariff_files import SAMPLE_FOLDER


def test_a_tariff_by_which_agents_earn_in_a_circle_is_taken_and_named(caplog: pytest.LogCaptureFixture) -> None:
    body = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_bytes()
    assert KINDS["tariff"]("", body) == "KES/2023-07-29"
    assert not caplog.messages
    assert KINDS["tariff"]("", body.replace(b"[50, 100, 11]", b"[50, 100, 8]")) == "KES/2023-07-29"
    (told,) = caplog.messages
    assert "sends 10000 minor units round by cash_in, " in told
    assert "earns 100 each time" in told
