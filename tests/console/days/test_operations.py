"""A day in operations."""

import re

import pytest

from cluster.operations import lifecycle
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader, wait_for_healthy_nodes
from tests.cluster.phone import dial

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(300)]


def test_nodes_live_restart_and_hand_over(desk, town):
    layout, leader = town.layout, find_leader(town.caller, town.layout)
    follower, other = (node for node in layout.node_ids if node != leader)
    dial(layout, "254712000001", "")
    desk.log_in("operations")
    desk.follow("Nodes and gateways")
    desk.shows("USSD africastalking")
    assert re.search(rf"{leader} \S+ Leader", desk.see("operations-nodes"))
    desk.send("#hand-over", node=follower)
    desk.shows(f"{follower} is now the leader", "#ended")
    assert find_leader(town.caller, layout) == follower

    processes.kill(layout.pid_file(other))
    try:
        desk.shows("Not responding", "#now")  # by itself
        desk.send("#restart", node=leader)
        desk.press("#confirm button")
        desk.shows("nothing was restarted")
        assert f"{other} does not run" in desk.see("operations-nodes-unwell")
    finally:
        lifecycle.start_node(layout, town.caller, other)
    assert wait_for_healthy_nodes(layout, town.caller, 60) == []

    pid = processes.find_process(layout.pid_file(leader)).pid
    desk.send("#restart", node=leader)
    desk.press("#confirm button")
    desk.shows(f"restarted {leader}", "#ended")
    assert processes.find_process(layout.pid_file(leader)).pid != pid

    desk.press("#index button")
    desk.press("#confirm button")
    desk.until(lambda: "search index" not in desk.text("#now"))  # the page updates itself
    desk.search("achieng")
    desk.shows("Customer 0712000003", reloads=True)


def test_salaries_are_seen_before_anybody_signs(desk, town, at_desk, tmp_path):
    paybill = town.outlet("paybill", "Shule ya Msingi", 5_000_000)
    first, second, frozen = (town.customer(name, 0) for name in ("Mwalimu Juma", "Mwalimu Rehema", "Mlinzi Simiyu"))
    town.kibubu("account", "freeze", frozen)
    file = tmp_path / "Mishahara <Dec>.csv"
    file.write_text(
        "Mishahara ya Desemba\nSimu;Kiasi;Maelezo\n"
        f"0{first[3:]};12000,50;=Desemba\n+{second};8000;Desemba\n0733999999;100;\n"
        f"07331;100;\n{frozen};500;\n{second[3:]}1;abc;\n",
        encoding="cp1252",
    )
    desk.log_in("operations")
    desk.follow("Bulk payments")
    desk.see("operations-bulk")
    desk.send("#upload", file=file, number=paybill)
    desk.shows("To be paid KES 20,500.50")
    seen = desk.see("operations-bulk-upload")
    assert "5 phone 254733999999 has no account in KES" in seen
    assert "6 phone must be a phone number" in seen
    assert "Mwalimu Juma" in seen
    desk.press("#sign button")
    assert "Fix the file, or tick" in desk.text()
    desk.send("#sign", leave_out=True)
    desk.shows("another person must approve")
    batch = desk.path
    assert "who submitted a batch may not approve" in at_desk("operations").post(
        batch, decision="approve", digest=_digest(at_desk("finance"), batch)
    )

    desk.log_in("finance")
    desk.go(batch)
    desk.shows("Cannot be paid at present")
    assert "payee frozen" in desk.see("approvals-batch")
    desk.press('[value="approve"]')
    desk.shows("Paid KES 20,000.50 Rows: 2 / 3")
    town.kibubu("account", "thaw", frozen)
    desk.press("#pay button")
    desk.shows("Paid KES 20,500.50 Rows: 3 / 3")
    desk.see("operations-batch-paid")
    assert [town.account(one).balance_minor for one in (first, second, frozen)] == [1_200_050, 800_000, 50_000]


def _digest(client, batch):
    client.get(batch)
    return client.hidden()["digest"]


def test_a_new_till_and_its_key_need_two(desk, town, at_desk):
    finance = at_desk("finance")
    desk.log_in("operations")
    desk.follow("Agents and tills")
    desk.send("#outlet", kind="till", number="123456", name="Duka Jipya")
    assert "This number already belongs to Mama Mboga" in desk.see("operations-outlet")
    desk.send("#outlet", number="654321")
    assert "there is no account" in town.kibubu("account", "show", "till:654321", fails=True)
    assert "till:654321" in finance.get(desk.path)
    finance.approve(desk.path)
    assert town.account("till:654321").name == "Duka Jipya"

    desk.follow("API keys")
    desk.send("#key", holder="Rehema", business="duka-jipya", kind="till", number="654321", **{"right-3": True})
    assert len(desk.text(".secret")) == 32
    desk.see("operations-keys")
    assert town.kibubu("api", "key", "list", "duka-jipya").strip() == "no keys"
    desk.follow("Approvals")
    desk.follow("API key: Rehema")
    assert "Daily limit No daily limit" in desk.see("approvals-key")
    assert "Rehema" in finance.get(desk.path)
    finance.approve(desk.path)
    assert "Rehema" in town.kibubu("api", "key", "list", "duka-jipya")
    desk.go("/keys?of=duka-jipya")
    desk.press('[value="withdraw"]')
    desk.press("#confirm button")
    assert town.kibubu("api", "key", "list", "duka-jipya").strip() == "no keys"
    desk.go("/trail?person=operations")
    assert "revoked" in desk.see("operations-trail")


def test_overview_float_and_payments(desk, town):
    payer, payee = town.customer("Nafula Wekesa"), town.customer("Kiprono Bett")
    agent = town.outlet("agent", "Wakala wa Soko", 7_654_300)
    receipt = town.pay(payer, payee, 250_000).receipt
    town.pay(payer, payee, 9_900_000)
    town.pay(payer, payee, 5_000, pin="1357")
    desk.log_in("operations")
    desk.shows("pin wrong", "#failures", reloads=True)
    desk.see("operations-overview")
    assert len(desk.all("svg.bars rect")) >= 5
    desk.follow("30 days")
    desk.follow("pin wrong")
    desk.shows("Nafula Wekesa", reloads=True)  # Other tests also type wrong PINs.
    assert ("Nafula Wekesa" in desk.text(), "insufficient funds" in desk.text()) == (True, False)
    desk.follow("Payments")
    desk.send("#filters", account=payer)
    assert receipt in desk.see("payments")
    desk.follow("Agents and tills")
    assert re.search(rf"Wakala wa Soko {agent} .{{0,40}}76,543.00", desk.see("operations-agents"))


def test_two_people_invite_a_colleague(desk, at_desk):
    desk.log_in("operations")
    desk.follow("Users")
    desk.send("#invite", name="mwajuma", role="care", audit_reason="Joins on Monday")
    first_half = desk.text(".secret")
    desk.see("operations-users")
    desk.log_in("finance")
    assert desk.text('nav [href="/users"] .count') == "1"
    desk.follow("Users")
    desk.see("operations-users-approval")
    desk.press('.decide [value="approve"]')
    code = f"{first_half} {desk.text('.secret')}"
    assert "Invited Expires" in desk.text("#users")
    desk.forget()
    desk.go("/login")
    desk.send("#invited", token=code)
    assert desk.path == "/welcome"
    operations = at_desk("operations")
    operations.get("/users")
    operations.post("/users/disable", user="mwajuma")
    assert "mwajuma Customer care Disabled" in operations.confirm()
    desk.log_in("business")
    desk.follow("Users")
    assert "mwajuma" not in desk.see("business-users")


def test_an_auditor_reads_and_exports_the_log(desk, town, at_desk):
    account = f"/accounts/{town.account(town.customer('Barasa Wanyama')).account_number}"
    care = at_desk("care")
    care.get(account)
    care.post(f"{account}/freeze", froze_reason="Lost phone")
    desk.log_in("auditor")
    desk.see("auditor-log")
    desk.send("#filters", person="care", action="froze")
    assert ("Lost phone" in desk.text("table"), "viewed" in desk.text("table")) == (True, False)
    auditor = at_desk("auditor")
    assert "Lost phone" in auditor.get(desk.one(".downloads a").get_attribute("href"))
    desk.press("table a")
    assert (desk.path, desk.all("main form[method=post]")) == (account, [])
    desk.see("auditor-account")
