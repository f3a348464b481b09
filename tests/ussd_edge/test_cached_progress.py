"""An edge that continues from cached progress shows the same screens as one that replays every input."""

from __future__ import annotations

import random
import re
from types import SimpleNamespace

import pytest

from tests.service.one_node import PIN
from tests.ussd_edge.streets import Streets
from tests.ussd_edge.wires import AfricasTalking, Arkesel
from ussd_edge import steps
from ussd_edge.limits import LIVE_SESSION_MS_MAX

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler
JOURNEYS = (
    "1 0712000002 500", "1 1 70", "1 0712000003 90000", "1 0799000000 200", "1 +256772000001 300", "2 123456 50",
    "2 0712000002 40", "4 1 20", "5", "6", "7 20001 100", "9",
)  # fmt: skip
KEYS = ("0", "00", "98", "99", "1", "2", "3", "x", "", "100", "0712000003", "1111", PIN, PIN, PIN)
RECEIPT = re.compile(r"\b[A-Z][A-Z0-9]{9}\b")


async def screens(folder, seed, monkeypatch, *, cached_ms):
    folder.mkdir()
    streets, chance, shown = Streets(folder), random.Random(seed), []
    monkeypatch.setattr(steps, "LIVE_SESSION_MS_MAX", cached_ms)
    monkeypatch.setattr(steps, "secrets", SimpleNamespace(token_hex=lambda _: "same"))  # so both runs have equal IDs
    async with streets.edge() as edge:
        for number in range(120):
            phone, keys = chance.choice([AfricasTalking, Arkesel])(session=f"s{number}"), []
            for journey in chance.choices(JOURNEYS, k=2):
                keys += [*journey.split(), *chance.choices(KEYS, k=chance.randint(0, 3))]
            if chance.random() < 0.4:
                keys.insert(chance.randrange(len(keys)), chance.choice(KEYS))
            streets.town.node.set_pin(streets.town.people["wanjiku"], PIN)
            streets.pass_s(chance.choice([5, 5, 700]))
            screen = await phone.dial(edge)
            shown.append(RECEIPT.sub("", screen.text))
            while keys and not screen.ends:
                streets.pass_s(2)
                screen = await phone.type(edge, keys.pop(0))
                shown.append(RECEIPT.sub("", screen.text))
    streets.town.node.store.close()
    return shown


@pytest.mark.parametrize("seed", [2, 3])
async def test_cached_and_replayed_sessions_show_the_same_screens(tmp_path, monkeypatch, seed):
    cached = await screens(tmp_path / "cached", seed, monkeypatch, cached_ms=LIVE_SESSION_MS_MAX)
    replayed = await screens(tmp_path / "replayed", seed, monkeypatch, cached_ms=-1)
    assert cached == replayed
    assert any(text.startswith("Sent") for text in cached)
