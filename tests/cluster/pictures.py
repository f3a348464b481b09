"""Takes the pictures of the README from a running cluster: `python -m tests.cluster.pictures`, after `kibubu up`."""

from __future__ import annotations

import contextlib
import re
from io import BytesIO
from pathlib import Path

from PIL import Image

from cluster.environment import existing_layout
from cluster.setup.demo import DEMO_PIN
from tests.cluster import test_browser_phone
from tests.cluster.test_browser_phone import Phone
from tests.console.days.desk import Desk

FOLDER = Path(__file__).resolve().parents[2] / "docs" / "pictures"


def _keep(png: bytes, name: str) -> None:
    Image.open(BytesIO(png)).convert("RGB").quantize(128).save(FOLDER / f"{name}.png", optimize=True)


def main() -> None:
    layout = existing_layout()
    with contextlib.contextmanager(test_browser_phone.browser.__wrapped__)() as browser:
        phone = Phone(browser, f"http://{layout.edge_address}/phone")
        phone.journey("1", "0712000002", "500")
        _keep(browser.find_element("css selector", ".phone").screenshot_as_png, "phone")
        receipt = re.search(r"\b[A-Z0-9]{10}\b", phone.send(DEMO_PIN))[0]
        desk = Desk(browser, layout)
        desk.resize(1200, 640)
        desk.log_in("care")
        desk.search(receipt)
        desk.shows("An SMS to Otieno was accepted", reloads=True)
        _keep(browser.get_screenshot_as_png(), "console")


if __name__ == "__main__":
    main()
