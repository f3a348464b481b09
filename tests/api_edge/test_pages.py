"""The page /docs in headless Chromium: a developer enters a key and tries a route."""

from __future__ import annotations

import asyncio

import pytest
from selenium.webdriver import Chrome
from selenium.webdriver.common.by import By
from selenium.webdriver.remote.webelement import WebElement
from selenium.webdriver.support.ui import WebDriverWait

from tests.api_edge.running import BUSINESS, Api
from tests.cluster.test_browser_phone import browser

__all__ = ["browser"]
pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


async def test_a_route_is_tried(api: Api, browser: Chrome) -> None:
    def find(selector: str) -> WebElement:
        return WebDriverWait(browser, 60, 0.05).until(lambda _: browser.find_element(By.CSS_SELECTOR, selector))

    def visit(url: str) -> None:
        browser.get(f"{url}/docs")
        find("button.authorize").click()
        find("input[name=username]").send_keys(api.credential.key_id)
        find("input[name=password]").send_keys(api.credential.secret + "\n")
        for button in (".close-modal", "#operations-Access-getKey button", "button.execute"):
            find(button).click()
        assert f'"business": "{BUSINESS}"' in find(".live-responses-table .highlight-code").text
        assert [entry["message"] for entry in browser.get_log("browser") if entry["level"] == "SEVERE"] == []

    await asyncio.to_thread(visit, await api.listen())
