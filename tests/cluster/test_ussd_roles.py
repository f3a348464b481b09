"""What agents, businesses and customers do on the phone besides the five journeys, on the whole platform."""

from __future__ import annotations

import re
import secrets

import pytest

from cluster.setup.demo import DEMO_PIN
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import Layout
from tests.cluster.phone import Customer, balance_minor, dial

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]
AGENT, SHOP = "254712000101", "254712000201"
OTHER_AGENT, OTHER_AGENT_NUMBER = "254712000102", "20002"


def session() -> str:
    return secrets.token_hex(8)


def receipt_in(screen: str) -> str:
    found = re.search(r"\b[A-Z0-9]{10}$", screen)  # the last thing on it
    assert found is not None, screen
    return found[0]


def test_cash_goes_in_and_out_at_an_agent(cluster: Layout, operator: Caller, customer: Customer) -> None:
    person = customer(name="Barasa")
    floated = balance_minor(operator, AGENT)
    asked = dial(cluster, AGENT, f"10*1*{person}*700", session())
    assert asked.startswith(f"CON Did you receive KES 700.00 in cash from Barasa 0{person[3:]}? No fee.")
    done = dial(cluster, AGENT, f"10*1*{person}*700*{DEMO_PIN}", session())
    assert done.startswith("END Deposited KES 700.00 for Barasa."), done
    assert balance_minor(operator, person) == 1_070_000
    paid_minor = balance_minor(operator, AGENT) - floated + 70_000  # the commission
    assert paid_minor > 0
    step = session()
    out = dial(cluster, person, f"7*20001*1000*{DEMO_PIN}", step)
    assert out.startswith("END Collect KES 1,000.00 in cash from Duka la Juma. Fee "), out
    assert dial(cluster, person, f"7*20001*1000*{DEMO_PIN}", step) == out
    assert balance_minor(operator, person) < 970_000
    assert dial(cluster, person, f"10*1*{AGENT}*700", session()) == "END Only agents can do this."
    listed = dial(cluster, person, f"9*1*{DEMO_PIN}", session())
    assert re.search(r"\n\d\d/\d\d \+700\.00 Duka la \.\.|\n\d\d/\d\d \+700\.00 Duka", listed), listed


def test_float_moves_between_agents_and_a_business_pays_out(
    cluster: Layout, operator: Caller, customer: Customer
) -> None:
    person, sender = customer(name="Wairimu"), AGENT
    has_minor = balance_minor(operator, sender)
    said = dial(cluster, sender, f"5*{DEMO_PIN}", session())
    assert said == f"END Your balance is KES {has_minor // 100:,}.{has_minor % 100:02d}."
    other = balance_minor(operator, OTHER_AGENT)
    sent = dial(cluster, sender, f"10*2*{OTHER_AGENT_NUMBER}*900*{DEMO_PIN}", session())
    assert sent.startswith("END Float KES 900.00 sent to "), sent
    assert balance_minor(operator, OTHER_AGENT) == other + 90_000
    assert dial(cluster, customer(), f"2*123456*300*{DEMO_PIN}", session()).startswith("END Paid KES 300.00")
    asked = dial(cluster, SHOP, f"11*1*{person}*120", session())
    assert asked.startswith(f"CON Pay KES 120.00 to Wairimu 0{person[3:]}? "), asked
    paid = dial(cluster, SHOP, f"11*1*{person}*120*{DEMO_PIN}", session())
    assert paid.startswith("END Paid KES 120.00 to Wairimu."), paid
    assert balance_minor(operator, person) == 1_012_000
    assert dial(cluster, SHOP, f"5*{DEMO_PIN}", session()).startswith("END Your balance is KES ")
    assert "+120.00 Mama Mb" in dial(cluster, person, f"9*1*{DEMO_PIN}", session())


def test_a_business_asks_and_is_paid_and_gives_back(cluster: Layout, operator: Caller, customer: Customer) -> None:
    person = customer()
    assert dial(cluster, SHOP, f"11*3*{person}*400", session()).startswith(
        f"CON Request KES 400.00 from 0{person[3:]}?\nEnter PIN"
    )
    assert "2 tries left" in dial(cluster, SHOP, f"11*3*{person}*400*1111", session())
    asked = dial(cluster, SHOP, f"11*3*{person}*400*{DEMO_PIN}", session())
    assert asked == "END Payment request sent to the customer."
    listed = dial(cluster, person, "9*3", session())
    assert listed.startswith("CON Payment requests\n1: 400.00 Mama Mboga"), listed
    paid = dial(cluster, person, f"9*3*1*{DEMO_PIN}", session())
    assert paid.startswith("END Paid KES 400.00 to Mama Mboga."), paid
    assert balance_minor(operator, person) == 960_000
    assert dial(cluster, person, "9*3", session()) == "END You have no payment requests."
    back = dial(cluster, SHOP, f"11*2*{receipt_in(paid)}*150*{DEMO_PIN}", session())
    assert back.startswith("END KES 150.00 was returned to"), back
    assert balance_minor(operator, person) == 975_000
    too_much = dial(cluster, SHOP, f"11*2*{receipt_in(paid)}*300", session())
    assert too_much == "CON This exceeds what is left of the payment.\nEnter amount in KES\n0 Back\n00 Home"


def test_money_for_a_wrong_number_is_reserved_and_comes_back(
    cluster: Layout, operator: Caller, customer: Customer
) -> None:
    payer, stranger = customer(), customer(name="Mgeni")
    sent = dial(cluster, payer, f"1*{stranger}*500*{DEMO_PIN}", session())
    receipt = receipt_in(sent)
    offered = dial(cluster, stranger, f"9*2*{receipt.lower()}", session())
    assert offered.startswith("CON Return KES 500.00 to"), offered
    asked = dial(cluster, payer, f"9*2*{receipt}*{DEMO_PIN}", session())
    assert asked.startswith("END Reversal requested."), asked
    before = balance_minor(operator, payer)
    too_late = dial(cluster, stranger, f"1*{payer}*10400*{DEMO_PIN}", session())
    assert "You need 10,500.00 with the fee and have 10,000.00" in too_late  # what is reserved cannot be spent
    assert balance_minor(operator, payer) == before


def test_a_voucher_is_paid_out_at_an_agent(cluster: Layout, operator: Caller, customer: Customer) -> None:
    payer, nobody = customer(), f"2547{secrets.randbelow(10**7):07}9"
    sent = dial(cluster, payer, f"8*{nobody}*600*{DEMO_PIN}", session())
    secret = re.search(r"Withdrawal code (\d{6})\. Tell only the recipient\.", sent)
    assert secret is not None, sent
    token, floated = receipt_in(sent), balance_minor(operator, AGENT)
    wrong = f"{(int(secret[1]) + 1) % 10**6:06}"
    refused = dial(cluster, AGENT, f"10*3*{token}*{wrong}*{DEMO_PIN}", session())
    assert refused == "END Wrong withdrawal code. Do not pay out. Nothing was paid."
    done = dial(cluster, AGENT, f"10*3*{token}*{secret[1]}*{DEMO_PIN}", session())
    assert done.startswith("END Hand out KES 600.00 in cash."), done
    assert balance_minor(operator, AGENT) >= floated + 60_000
    again = dial(cluster, AGENT, f"10*3*{token}*{secret[1]}*{DEMO_PIN}", session())
    assert again == "END This voucher is already paid out."


def test_a_pin_is_changed_and_an_account_blocked(cluster: Layout, operator: Caller, customer: Customer) -> None:
    person, friend = customer(), customer()
    assert dial(cluster, person, f"9*5*{DEMO_PIN}80518051", session()) == "END Your PIN has been changed."
    assert "2 tries left" in dial(cluster, person, f"1*{friend}*100*{DEMO_PIN}", session())
    assert dial(cluster, person, f"1*{friend}*100*8051", session()).startswith("END Sent KES 100.00")
    blocked = dial(cluster, friend, f"9*6*{person}*8051", session())
    assert blocked == "END The account is blocked. Nothing can be paid from it. Call us: 234."
    stopped = dial(cluster, person, f"1*{friend}*100*8051", session())
    assert stopped.startswith("END Your"), stopped
    assert balance_minor(operator, friend) == 1_010_000
