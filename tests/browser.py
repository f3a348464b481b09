"""Drives Chromium's headless shell, which is the browser without its windows, tabs and background services."""

import json
import shutil

import pytest
from selenium.common.exceptions import JavascriptException
from selenium.webdriver import Chrome, ChromeOptions
from selenium.webdriver.chrome.service import Service

from cluster.packages import BROWSER_PACKAGES, HEADLESS_SHELL, ensure_packages, missing_programs

_ARGUMENTS = (
    "--no-sandbox",
    "--disable-dev-shm-usage",
    "--disable-gpu",
    "--disable-software-rasterizer",
    "--disable-background-networking",
    "--disable-features=RenderDocument,BackForwardCache",  # Each would build a new frame for every page.
    # No page lives long enough to repay an optimizing compiler, but the next page runs the same scripts.
    "--js-flags=--max-opt=1 --single-threaded --no-flush-bytecode --min-semi-space-size=32",
)
_AIM = """(selector, words) => {
  const isShown = (one) => one.checkVisibility({opacityProperty: true, visibilityProperty: true});
  const hasWords = (one) => !words || (isShown(one) && one.innerText.replace(/\\s+/g, " ").includes(words));
  const target = [...document.querySelectorAll(selector)].find(hasWords);
  if (!target || !isShown(target)) throw Error("no such element is shown");
  target.scrollIntoViewIfNeeded();
  const box = [...target.getClientRects()].find((one) => one.width && one.height);
  const x = box.x + box.width / 2, y = box.y + box.height / 2;
  if (!target.contains(document.elementFromPoint(x, y))) throw Error("the element is covered");
  return {x, y};
}"""


def chromium(*arguments: str, log_level: str) -> Chrome:
    ensure_packages(BROWSER_PACKAGES)
    if missing_programs(BROWSER_PACKAGES):
        pytest.skip("Debian's chromium-headless-shell is not here and cannot be installed")
    options = ChromeOptions()
    options.binary_location = HEADLESS_SHELL
    for argument in (*_ARGUMENTS, *arguments):
        options.add_argument(argument)
    options.set_capability("goog:loggingPrefs", {"browser": log_level})
    return Chrome(options=options, service=Service(shutil.which("chromedriver")))


def evaluate(browser: Chrome, function: str, *arguments: object):
    """Call a JavaScript function on JSON values. `execute_script` would also compile the driver's own library."""
    call = {"expression": f"({function})(...{json.dumps(arguments)})", "returnByValue": True, "awaitPromise": True}
    answer = browser.execute_cdp_cmd("Runtime.evaluate", call)
    if "exceptionDetails" in answer:
        raise JavascriptException(f"{answer['result'].get('description')}, with {arguments}")
    return answer["result"].get("value")


def click(browser: Chrome, selector: str, words: str = "") -> None:
    """Click with the mouse on the first match that shows `words`. Fail if it is hidden or covered.

    WebDriver's click does the same, but compiles several large scripts each time.
    """
    at = evaluate(browser, _AIM, selector, words)
    for event in ("mousePressed", "mouseReleased"):
        browser.execute_cdp_cmd("Input.dispatchMouseEvent", {"type": event, "button": "left", "clickCount": 1, **at})
