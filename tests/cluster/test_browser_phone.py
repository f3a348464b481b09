"""The phone in the browser, by clicks in headless Chromium, to the running edge with real money behind it."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from selenium.webdriver import ActionChains, Chrome
from selenium.webdriver.common.by import By
from selenium.webdriver.support.ui import Select, WebDriverWait

from cluster.commands.api_callbacks import line_to_paste
from cluster.setup.demo import DEMO_PIN
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import Layout
from tests.browser import chromium, click, evaluate
from tests.cluster import first_steps
from tests.cluster.phone import Customer, balance_minor
from tests.ussd_edge.phone import KES
from ussd_edge.catalogues import load_words
from ussd_edge.gateways import GATEWAYS
from ussd_edge.menu.texts import LANGUAGES

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(300)]
WAIT_S = 60


class Phone:
    """What a person does with it: look and press."""

    def __init__(self, browser: Chrome, url: str) -> None:
        self._browser = browser
        browser.get(url)
        self.wait(lambda: len(self._all("#keypad button")) == 12)

    def _one(self, selector: str) -> object:
        return self._browser.find_element(By.CSS_SELECTOR, selector)

    def _all(self, selector: str) -> list[object]:
        return self._browser.find_elements(By.CSS_SELECTOR, selector)

    def wait(self, what: Callable[[], object]) -> None:
        WebDriverWait(self._browser, WAIT_S, poll_frequency=0.05).until(lambda _: what())

    @property
    def text(self) -> str:
        return str(evaluate(self._browser, "() => document.getElementById('screen').textContent"))

    @property
    def screens(self) -> int:
        shown = "(one = document.getElementById('screens')) => one.checkVisibility() ? one.innerText : ''"
        return int(evaluate(self._browser, shown))

    def click(self, selector: str) -> None:
        click(self._browser, selector)

    def keys(self, text: str) -> None:
        for key in text:
            self.click(f'[data-key="{key}"]')

    def use(self, msisdn: str, gateway: str) -> None:
        field = self._one("#msisdn")
        field.clear()  # type: ignore[attr-defined]
        field.send_keys(msisdn)  # type: ignore[attr-defined]
        Select(self._one("#gateway")).select_by_value(gateway)  # type: ignore[arg-type]

    def dial(self, text: str) -> str:
        self.click("#end")
        self.keys(text)
        self.click("#call")
        self.wait(lambda: self.screens == 1 and "running" not in self.text)
        return self.text

    def send(self, text: str) -> str:
        before = self.screens
        self.keys(text)
        self.click("#left")
        self.wait(lambda: self.screens == before + 1)
        return self.text

    def journey(self, *inputs: str) -> str:
        shown = self.dial("*384*100#")
        for text in inputs:
            shown = self.send(text)
        return shown


@pytest.fixture(scope="module")
def browser() -> Iterator[Chrome]:
    with chromium("--window-size=960,900", log_level="ALL") as made:
        yield made


@pytest.fixture
def phone(browser: Chrome, cluster: Layout) -> Iterator[Phone]:
    yield Phone(browser, f"http://{cluster.edge_address}/phone")
    assert [entry["message"] for entry in browser.get_log("browser")] == []  # nothing failed, nothing was blocked


JOURNEYS = {
    "send": (("1", "{payee}", "50", DEMO_PIN), "Sent KES 50.00 to Njeri. Balance 9,950.00.", 995_000),
    "till": (("2", "123456", "30", DEMO_PIN), "Paid KES 30.00 to Mama Mboga.", 997_000),
    "bill": (("3", "888880", "77", "60", DEMO_PIN), "Paid KES 60.00 to Kibubu Power for 77.", 994_000),
    "airtime": (("4", "1", "20", DEMO_PIN), "You bought KES 20.00 airtime for ", 998_000),
    "balance": (("5", DEMO_PIN), "Your balance is KES 10,000.00.", 1_000_000),
}


@pytest.mark.parametrize("name", list(JOURNEYS))
def test_a_journey_by_clicks(name: str, phone: Phone, operator: Caller, customer: Customer) -> None:
    inputs, said, left_minor = JOURNEYS[name]
    payer, payee = customer(), customer(name="Njeri")
    phone.use(payer, list(GATEWAYS)[list(JOURNEYS).index(name)])
    shown = phone.journey(*(text.format(payee=payee) for text in inputs))
    assert shown.startswith(said)
    assert phone.screens == len(inputs) + 1
    assert balance_minor(operator, payer) == left_minor


@pytest.mark.parametrize("gateway", list(GATEWAYS))
def test_it_speaks_every_gateway(gateway: str, phone: Phone, operator: Caller, customer: Customer) -> None:
    payer, payee = customer(), customer(name="Njeri")
    phone.use(payer, gateway)
    assert f"Send KES 20.00 to Njeri 0{payee[3:]}?" in phone.dial(f"*384*100*1*{payee}*20#")
    phone.click("#drop")
    assert phone.dial("*384*100#").startswith("Not paid yet: KES 20.00 to Njeri.\n99 Continue\n")
    phone.send("99")
    assert phone.send(DEMO_PIN).startswith("Sent KES 20.00 to Njeri.")
    assert balance_minor(operator, payee) == 1_002_000


def test_the_texts_that_arrive(phone: Phone, browser: Chrome, customer: Customer) -> None:
    payer, payee = customer(name="Wambui"), customer(name="Njeri")
    texts = lambda: browser.execute_script("return document.getElementById('texts').textContent")  # noqa: E731
    phone.use(payee, "africastalking")
    phone.journey("1", payer, "20", DEMO_PIN)
    phone.wait(lambda: "Ksh20.00 sent to Wambui" in texts())
    phone.use(customer(), "africastalking")
    assert texts() == ""  # at once: what another number was sent is nobody else's
    phone.use(payer, "africastalking")
    receipt = phone.journey("1", payee, "500", DEMO_PIN).rpartition(" ")[2]
    phone.wait(lambda: f"{receipt} Confirmed. Ksh500.00 sent to Njeri" in texts())
    phone.click("#left")
    phone.use(payee, "africastalking")
    phone.wait(lambda: f"{receipt} Confirmed. You have received Ksh500.00 from Wambui" in texts())
    assert f"Ksh500.00 sent to Njeri 0{payee[3:]}" not in texts()


def test_what_it_shows_of_the_session(phone: Phone, browser: Chrome, customer: Customer, state_folder: Path) -> None:
    phone.use(customer(), "africastalking")
    phone.journey("5", DEMO_PIN)
    steps = browser.find_element(By.ID, "steps").text
    assert "••••" in steps
    assert DEMO_PIN not in browser.page_source
    assert browser.find_element(By.ID, "septets").text == str(len(phone.text))
    assert browser.find_element(By.ID, "price").text == "6.98"
    phone.click("#left")
    assert phone.text == ""


def test_another_code_and_letters(phone: Phone, customer: Customer) -> None:
    phone.use(customer(), "africastalking")
    assert phone.dial("*999#") == "This service code is not in use."
    phone.dial("*384*100#")
    phone.send("3")
    phone.send("888880")
    phone.keys("#23")  # letters: A, D; how fast a machine clicks is no matter
    phone.wait(lambda: phone._one("#entry").text == "AD")  # type: ignore[attr-defined]
    phone.click("#right")
    phone.click("#left")
    phone.wait(lambda: "Enter amount" in phone.text)


def test_an_agent_a_shop_and_a_phone_without_an_account(phone: Phone, browser: Chrome) -> None:
    for nth, item in ((3, "\n10 Agent\n"), (4, "\n11 Business\n")):
        phone.click(f"#people li:nth-child({nth}) button")
        assert item in phone.dial("*384*100#") + "\n" + phone.send("98")
    phone.click("#people li:nth-child(5) button")
    assert "Welcome to Kibubu." in phone.dial("*384*100#")
    phone.send("6")
    assert phone.send("2").startswith("Karibu Kibubu.")
    phone.send("16")
    ActionChains(browser).send_keys("Zawadi Mwangi").perform()
    assert phone.send("").startswith("Kitambulisho gani?")


def test_it_shows_every_language(phone: Phone, customer: Customer) -> None:
    phone.use(customer(), "arkesel")
    phone.dial("*384*100#")
    words_of = load_words(KES)
    for key, language in enumerate(LANGUAGES, 1):
        phone.send("6")
        assert f"4 {words_of[language]('Buy airtime')}\n" in phone.send("06" if key == 6 else str(key))


def test_the_line_that_up_prints_rings_this_phone(
    phone: Phone, cluster: Layout, operator: Caller, tmp_path: Path
) -> None:
    first_steps.prepare(cluster, tmp_path)
    with first_steps.pasted(line_to_paste(cluster), cluster, tmp_path) as shell:
        assert '"ResponseCode":"0"' in shell.stdout.readline()
        assert "waiting" in shell.stdout.readline()
        phone.wait(lambda: "KES 150.00" in phone.text and "PIN" in phone.text)
        assert phone.send(DEMO_PIN).startswith("Paid KES 150.00 to Sandbox Shop")
        assert '"ResultCode":0,' in first_steps.output_of(shell).partition("signature verified")[2]
