"""A day at the help desk, and one of the fraud analysts."""

import json
import re

import pytest
from kibubu.savings.v1.savings_pb2 import ManageSavingsRequest
from kibubu.standing_orders.v1.standing_orders_pb2 import CreateStandingOrderRequest, QuoteStandingOrderRequest
from selenium.webdriver import ActionChains, Keys

from cluster.operations import documents
from cluster.setup import products
from cluster.setup.demo import DEMO_PIN
from kibubu_shared.admin.calls import ask_leader
from kibubu_shared.admin.ids import new_id
from tests.cluster.phone import wait_for

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(300)]
MARKUP = "Njeri <b>{x}</b> =1+1"
LONG = "Oluwadamilolaoluwaseun Adébáyọ̀-Ng'ang'a Chukwuemeka Mũgo"


def texts_to(town, phone):
    lines = map(json.loads, town.layout.sms_file.read_text(encoding="utf-8").splitlines())
    return [one["text"] for one in lines if one["msisdn"] == phone]


def test_the_money_has_not_arrived(desk, town):
    payer, payee = town.customer("Kipchoge Mutai", tier=1), town.customer(LONG, 0)
    town.customer(MARKUP), town.customer("Njeri Kamau")
    receipt = town.pay(payer, payee, 123_400).receipt
    town.pay(payer, payee, 9_900_000)
    desk.log_in("care")
    desk.see("care-search")

    desk.search(f"{receipt.lower()} Confirmed. You have received")
    desk.shows("An SMS to Kipchoge Mutai was accepted", reloads=True)
    desk.shows(f"An SMS to {LONG} was accepted", reloads=True)
    story = desk.path
    assert [one.text for one in desk.all(".story b")] == ["Initiated", "Fraud check", "Paid", "SMS sent", "SMS sent"]
    assert f"{LONG} received KES 1,234.00." in desk.text()
    desk.search("1,234 today")
    assert desk.path == story
    account = f"/accounts/{town.account(payer).account_number}"
    for typed in (f"0{payer[3:6]} {payer[6:9]} {payer[9:]}", f"+{payer}", "mutai kipch"):
        desk.search(typed)
        assert desk.path == account, typed
    desk.search("adebayo nganga")
    assert desk.text("h1") == LONG
    desk.see("care-account-long-name")
    desk.search("njeri")
    assert MARKUP in desk.see("care-found")
    desk.search("nobody at all")
    assert "Nothing was found" in desk.see("care-nothing-found")

    desk.go(account)
    desk.press("#unsuccessful td a")
    assert "The payer saw: “Insufficient balance" in desk.see("care-story-refused")

    desk.go(story)
    desk.press('#text [value="payee"]')
    wait_for(lambda: len(texts_to(town, payee)) == 2)
    first, copy = texts_to(town, payee)
    assert copy == f"Copy: {first}"
    desk.shows("care requested a copy", reloads=True)

    desk.send("#reverse", reason="Wrong number", amount="abc")
    assert desk.one('[aria-invalid="true"]').get_attribute("name") == "amount"
    assert "Enter an amount in KES" in desk.see("care-story-error")
    desk.send("#reverse", amount="1,000")
    assert f"Debited from {LONG}" in desk.see("confirm")
    desk.press("#confirm button")
    reversal = desk.path
    assert "another person must approve" in desk.text()
    assert desk.all("#decide") == []
    assert (town.account(payee).available_minor, town.account(payee).balance_minor) == (23_400, 123_400)

    desk.log_in("finance")
    desk.go("/approvals")
    desk.see("approvals")
    desk.go(reversal)
    seen = desk.see("approvals-reversal")
    assert re.search(r"1,234.00 -1,000.00 234.00.*Requested by care Reason Wrong number", seen)
    desk.press('[value="approve"]')
    assert town.account(payee).balance_minor == 23_400

    desk.log_in("care")
    desk.go(story)
    desk.shows("returned KES 1,000.00 to the payer", reloads=True)
    desk.see("care-story")


def test_freeze_thaw_unblock_and_a_new_pin(desk, town, at_desk):
    phone, other = town.customer("Akinyi Odhiambo", tier=1), town.customer("Baraka")
    account = f"/accounts/{town.account(phone).account_number}"
    desk.log_in("care")
    desk.go(account)
    desk.send("#freeze", froze_reason="Phone stolen")
    assert town.pay(phone, other, 5_000).status_name == "payer_frozen"
    desk.send("#thaw", thawed_reason="Found again")
    # Check now, because each reload below adds a row to the access history, which shows only the newest ten.
    assert "care Customer care froze the account Phone stolen" in desk.text()
    assert [town.pay(phone, other, 5_000, pin="1357").status_name for _ in range(3)][-1] == "pin_wrong_and_now_locked"
    desk.shows("Unsuccessful payments", reloads=True)
    desk.browser.refresh()
    assert "PIN locked" in desk.see("care-account")
    desk.send("#unblock", unblocked_reason="Knows the ID")
    assert town.pay(phone, other, 5_000).status_name == "ok"

    desk.send("#pin", reset_pin_reason="Forgotten")
    pin = desk.text(".secret")
    desk.see("care-temporary-pin")
    assert town.pay(phone, other, 5_000, pin=pin).status_name == "pin_is_temporary"
    desk.browser.refresh()
    assert desk.all(".secret") == []
    signed = town.kibubu("document", "list", "staff_changes", str(town.account(phone).account_number))
    assert signed.count("care") == 4

    desk.send("#tier", tier=2, changed_reason="No ID seen")
    assert "tier 2, Kenya, basic; a payment: KES 5,000.00" in desk.see("approvals-own-proposal")
    assert town.account(phone).usage.tier == 1
    assert "The change has been applied." in at_desk("operations").approve(desk.path)
    assert town.account(phone).usage.tier == 2
    assert re.search(
        r"care Customer care viewed .{0,20}Akinyi Odhiambo", at_desk("operations").get("/trail", person="care")
    )


def test_statement_complaint_sim_swap_id_and_closure(desk, town, at_desk):
    phone, paybill = town.customer("Halima Yusuf"), town.outlet("paybill", "Maji Safi")
    receipt = town.pay(phone, paybill, 150_000, "PAY_BILL", reference="METER-4471").receipt
    account = f"/accounts/{town.account(phone).account_number}"
    desk.log_in("care")
    desk.go("/transactions?reference=meter-4471")
    desk.shows(receipt, reloads=True)
    desk.search("meter-4471")
    assert receipt in desk.text(".above")

    desk.go(account)
    desk.send("#identity", id_number="23456789", born="1990-12-31", corrected_id_reason="Seen at the shop")
    desk.search("23456789")
    assert desk.path == account
    desk.send("#sim", swapped_sim_reason="Lost SIM")
    desk.send("#note", note="The water company has not seen the payment", is_complaint=True)
    at_desk("analyst").post(f"{account}/freeze", froze_reason="Mule account, police case open")
    desk.browser.refresh()
    assert re.search("Frozen by analyst .*: Mule account.* SIM swapped", desk.see("care-account-frozen"))
    desk.send("#thaw", thawed_reason="The customer asked")
    assert "Reason for the freeze Mule account" in desk.see("approvals-unfreeze")

    desk.go(account)
    desk.follow("Choose a period")
    assert re.search(rf"{receipt} .*METER-4471.* -1,500.00", desk.see("care-statement"))
    desk.follow("Complaints")
    assert (desk.text('nav [href="/complaints"] .count'), "water company" in desk.see("care-complaints")) == ("1", True)
    desk.follow("Halima Yusuf")
    field = desk.one(".resolve .field input").get_attribute("name")
    desk.send(".resolve", **{field: "The company found it"})
    assert desk.all('nav [href="/complaints"] .count') == []

    desk.search(town.customer("Omari Said", 0))
    desk.send("#close", closed_reason="Leaving the country")
    desk.press("#confirm button")
    assert desk.text("h1") == "Omari Said Closed"


def test_savings_a_court_hold_and_a_stopped_standing_order(desk, town, at_desk):
    products.seed_savings_and_orders(town.caller)
    phone, till = town.customer("Zuhura Mwinyi"), town.outlet("till", "Duka")
    account, signed = f"/accounts/{town.account(phone).account_number}", {"msisdn": phone, "pin": DEMO_PIN}
    ask_leader(
        town.caller, ManageSavingsRequest(request_id=new_id(), currency="KES", action="SAVINGS_ACTION_OPEN", **signed)
    )
    assert town.pay(phone, "", 1_000_000, "SAVE").status_name == "ok"
    terms = {"kind": 2, "payee": till, "amount_minor": 5_000, "currency": "KES", "day_of_month": 5}
    digest = ask_leader(town.caller, QuoteStandingOrderRequest(msisdn=phone, terms=terms)).order.quote_digest
    ask_leader(town.caller, CreateStandingOrderRequest(request_id=new_id(), terms=terms, quote_digest=digest, **signed))
    desk.log_in("care")
    desk.go(account)
    desk.send("#close", closed_reason="Asked")
    assert "This one holds KES 10,000.00" in desk.text()
    desk.send("#court-hold", court_reference="hc <b>7</b>", court_amount="12,000")
    desk.press("#confirm button")
    seen = desk.see("care-holdings")
    assert re.search("10,000.00 of KES 12,000.00 is on hold.*Court order HC <B>7</B>.*Standing order 101", seen)
    desk.send("#end-hold-1", "[value=release]")
    at_desk("operations").approve(desk.path)
    assert town.pay(phone, "", 1_000_000, "WITHDRAW_SAVINGS").status_name == "ok"
    desk.go(f"{account}/standing-orders")
    desk.send("#stop-101", stop_101_reason="The customer called")
    assert "Cancelled" in desk.text()
    assert "Court order" in at_desk("compliance").get(f"{account}/savings")


def test_by_keyboard_alone_and_in_each_language(desk, town):
    phone = town.customer("Zawadi Chebet")
    desk.log_in("care")
    desk.until(lambda: desk.all("[autofocus]:focus"))  # The browser moves the focus only when it draws the page.
    desk.until_next_page(ActionChains(desk.browser).send_keys(phone, Keys.ENTER).perform)
    ActionChains(desk.browser).send_keys(Keys.TAB).perform()
    assert desk.browser.switch_to.active_element.text == "Skip to content"
    ActionChains(desk.browser).send_keys(Keys.ENTER).perform()
    for _ in range(12):
        if desk.browser.switch_to.active_element.text != "Freeze":
            ActionChains(desk.browser).send_keys(Keys.TAB).perform()
    keys = (Keys.ENTER, Keys.TAB, "Asked for it", Keys.ENTER)
    desk.until_next_page(ActionChains(desk.browser).send_keys(*keys).perform)
    assert "The account is frozen" in desk.text()
    english = desk.text()
    for language in ("sw", "fr"):
        desk.press(f'footer [value="{language}"]')
        seen = desk.see(f"care-account-{language}")
        assert desk.one("html").get_attribute("lang") == language
        assert "Zawadi Chebet" in seen
        for word in ("Statement", "Available", "Frozen"):
            assert (word in english, word in seen) == (True, False), word


@pytest.fixture
def hold(town, tmp_path):
    def make(amount_minor):
        payer, payee = town.customer("Mwangi Githinji", 10_000_000), town.customer("Chebet Rono")
        for small_minor in (5_000, 7_000):
            town.pay(payer, payee, small_minor)
        rules = tmp_path / "rules.toml"
        rules.write_text(f'lists = [{{msisdn = "{payee}", verdict = "hold", until = 2100-01-01}}]', encoding="utf-8")
        town.kibubu("document", "put", "fraud_rules", rules, "--accept-unusual")
        outcome = town.pay(payer, payee, amount_minor)
        assert outcome.status_name == "held_for_review"
        return payer, payee, outcome.receipt

    yield make
    documents.change_fraud_mode(town.caller, documents.WATCH, "test")


def test_an_analyst_reads_and_releases(desk, town, hold):
    payer, payee, receipt = hold(2_000_000)
    before_minor = town.account(payee).balance_minor
    desk.log_in("analyst")
    assert "the hold-list names payer or payee" in desk.see("analyst-queue")
    desk.follow("20,000.00")
    desk.press('#case [value="take"]')
    assert re.search("Chebet Rono .{10} Hold list.* Taken by analyst", desk.see("analyst-payment"))
    assert len(desk.all("svg.history circle")) >= 4
    assert desk.all("svg.links path.paid")
    desk.fill("#verdict", comment="called him: his sister")
    desk.one('[name="comment"]').send_keys(Keys.ENTER)
    assert town.account(payee).balance_minor == before_minor
    desk.press('[value="release"]')
    assert (desk.text(".message"), desk.text("#state"), desk.all("#verdict")) == (
        "The payment was released.",
        "Released",
        [],
    )
    assert town.account(payee).balance_minor == before_minor + 2_000_000
    assert "analyst says release: called him: his sister" in town.kibubu("fraud", "show", desk.path.rpartition("/")[2])
    desk.search(receipt)
    desk.shows("Chebet Rono received KES 20,000.00.")
    assert [one.text for one in desk.all(".story b")][:3] == ["Initiated", "Fraud check", "On hold"]
    desk.follow("Fraud label")
    desk.send("#label", '[value="fraud"]', comment="The sister does not exist")
    assert "Decided by analyst" in desk.see("analyst-label")
    desk.follow("Fraud lists")
    desk.send("#list", phone=payee, verdict="refuse", until="2100-01-01", reason="A mule")
    assert f"+{payee} Block list" in desk.see("analyst-lists")
    assert town.pay(payer, payee, 5_000).status_name == "refused_by_fraud_check"
    desk.follow("Past decisions")
    assert re.search("changed a fraud list.*as fraud.*his sister", desk.see("analyst-decisions"))
    desk.press("header button")
    desk.go("/payments")
    assert desk.path == "/login"


def test_above_the_amount_another_analyst_must_agree(desk, town, hold):
    """Both log in as in release 0.1.0, by a token, with which they see nothing else."""
    payer, _, _ = hold(6_000_000)
    balance_minor = town.account(payer).balance_minor
    for name, said in (
        ("amina", "Your review was recorded. Another analyst must agree."),
        ("baraka", "The payment was rejected."),
    ):
        desk.forget()
        desk.go("/")
        desk.send("#invited", token=town.kibubu("fraud", "analyst", name).strip())
        desk.follow("60,000.00")
        for _ in range(1 + (name == "amina")):  # twice the same person is one opinion
            desk.send("#verdict", '[value="refuse"]', comment="a mule")
            assert desk.text(".message") == said
    assert desk.text("#opinions") == "amina Reject a mule baraka Reject a mule"
    assert town.account(payer).available_minor == balance_minor
    desk.go("/search")
    assert "Your role does not have access to this page" in desk.see("not-allowed")
