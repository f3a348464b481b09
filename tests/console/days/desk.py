"""A person at the console, in headless Chromium, on a screen of 360 pixels.

Every page that a test names with `see` is checked by axe-core and must fit the screen. With KIBUBU_PICTURES=FOLDER
(`make pictures`) it is also checked on a wide screen, and a picture is taken of both.
"""

import base64
import os
import re
from pathlib import Path

from selenium.common.exceptions import WebDriverException
from selenium.webdriver.common.by import By
from selenium.webdriver.support.ui import Select, WebDriverWait

from cluster.operations import credentials
from tests.browser import click, evaluate

NARROW, WIDE = 360, 1280
WAIT_S = 60
AXE = Path(__file__).parents[1] / "node_modules" / "axe-core" / "axe.min.js"
_CHECK = """async () => {
  if (!window.axe) loadAxe();
  const found = await axe.run({resultTypes: ["violations"], rules: {"target-size": {enabled: true}}});
  return found.violations.map((one) => `${one.id}: ${one.nodes.map((node) => node.html.slice(0, 150)).slice(0, 3)}`);
}"""
_FILL_TEXTS = """(form, texts) => {
  document.querySelector(form).closest("details")?.setAttribute("open", "");
  const field = (name) => document.querySelector(`${form} [name="${name}"]`);
  const filled = Object.keys(texts).filter((name) => field(name).tagName != "SELECT");
  for (const name of filled) field(name).value = texts[name];
  return filled;
}"""


def provide_axe(browser):
    """Give every page a function that loads axe-core, so that the browser receives and compiles it only once."""
    source = f"function loadAxe() {{{AXE.read_text(encoding='utf-8')}\n}}"
    browser.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": source})


class Desk:
    def __init__(self, browser, layout, url="", *, runs_axe=True):
        self._runs_axe = runs_axe
        self.browser, self.layout, self.url = browser, layout, (url or layout.console_url).rstrip("/")
        self.resize(NARROW)

    def resize(self, width, height=740):
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)

    def forget(self):
        self.browser.execute_cdp_cmd("Network.clearBrowserCookies", {})

    def log_in(self, name, password=""):
        self.forget()
        self.go("/login")
        self.send("#login", name=name, password=password or credentials.demo_logins(self.layout)[1])

    def go(self, path):
        self.browser.get(self.url + path)

    @property
    def path(self):
        return self.browser.current_url.removeprefix(self.url)

    def one(self, selector):
        return self.browser.find_element(By.CSS_SELECTOR, selector)

    def all(self, selector):
        return self.browser.find_elements(By.CSS_SELECTOR, selector)

    def text(self, selector="main"):
        """In one line. Empty where there is no such thing, as between two pages."""
        found = evaluate(self.browser, "(selector) => document.querySelector(selector)?.innerText ?? ''", selector)
        return " ".join(found.split())

    def fill(self, form, **fields):
        texts = {name: str(one) for name, one in fields.items() if one is not True and not isinstance(one, Path)}
        filled = evaluate(self.browser, _FILL_TEXTS, form, texts)
        for name, value in fields.items():
            field = f'{form} [name="{name}"]'
            if value is True:
                click(self.browser, field)
            elif isinstance(value, Path):
                self.one(field).send_keys(str(value))
            elif name not in filled:
                Select(self.one(field)).select_by_value(str(value))

    def send(self, form, button="button:not([hidden])", **fields):
        self.fill(form, **fields)
        self.press(f"{form} {button}")

    def press(self, selector):
        self.until_next_page(lambda: click(self.browser, selector))

    def follow(self, words):
        self.until_next_page(lambda: click(self.browser, "a", words))

    def until_next_page(self, act):
        evaluate(self.browser, "() => window.isOld = true")
        act()
        self.until(lambda: evaluate(self.browser, "() => !window.isOld && document.readyState == 'complete'"), 0.02)

    def until(self, happened, every_s=0.1):
        waiting = WebDriverWait(self.browser, WAIT_S, poll_frequency=every_s, ignored_exceptions=[WebDriverException])
        try:
            waiting.until(lambda _: happened())
        except WebDriverException as error:
            raise AssertionError(f"it did not come about at {self.path}: {self.text()}") from error

    def shows(self, words, selector="main", *, reloads=False):
        """`reloads`: the page does not keep itself up to date."""

        def is_there():
            if reloads and words not in self.text(selector):
                self.browser.refresh()
            return words in self.text(selector)

        self.until(is_there, 0.3 if reloads else 0.1)

    def search(self, words):
        self.send("form.find", q=words)

    def see(self, name):
        """Returns the page's text."""
        folder = os.environ.get("KIBUBU_PICTURES")
        for width in (WIDE, NARROW) if folder else (NARROW,):
            self.resize(width)
            if self._runs_axe:
                assert evaluate(self.browser, _CHECK) == [], name
            assert evaluate(self.browser, "() => document.documentElement.scrollWidth") <= width, name
            if folder:
                self.resize(width, self.browser.execute_script("return document.documentElement.scrollHeight"))
                picture = self.browser.execute_cdp_cmd("Page.captureScreenshot", {})["data"]
                Path(folder).mkdir(parents=True, exist_ok=True)
                (Path(folder) / f"{name}-{width}.png").write_bytes(base64.b64decode(picture))
                self.resize(width)
        return self.text()

    def problems_of_the_browser(self):
        """Scripts that failed, and what the content policy has blocked; not the statuses of refusals."""
        messages = (entry["message"] for entry in self.browser.get_log("browser"))
        return [one for one in messages if not re.search("status of [45]0[0-9]|ERR_CONNECTION", one)]
