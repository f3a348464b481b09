"""Fraud reports, waits, cooling-off and their settings in the console, against a real node."""

import re
from dataclasses import replace

import grpc
import pytest
from kibubu.config.v1 import config_pb2
from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1.raft_pb2 import Command

from console.compliance.monitoring.activity import movements_in
from console.fraud.charts import money_path_of
from console.web.flows import BOXES_MAX, OTHERS
from kibubu_shared.admin.calls import _as_call_error
from node.ledger.columns import AccountKind
from node.products.rails import terms
from node.protection_settings import Protection
from node.service.payments import own_limits
from node.service.settings.protection import TERMS
from tests.console.client import text_of
from tests.console.compliance.returns.filing import go_to, index_until_now, local_ns, monthly
from tests.console.office import _Caller
from tests.service.one_node import PIN
from tests.service.products.rails.hub import BANK, PLAN
from tests.service.street import AbortedError

CASE = "/fraud-reports/1"


def protect(office, settings=""):
    body = f'currency = "KES"\neffective = 2020-01-01T00:00:00Z\n{settings}'.encode()
    office.bank.town.document("protection", TERMS.check_document("", body), body)


def report(care, victim, **fields):
    form = {"fraud_kind": pb.FRAUD_KIND_SCAM, "reported_fraud_reason": "A <b>prize"} | fields
    said = care.post(f"/accounts/{victim.account}/fraud-report", **form)
    return care.confirm() if "seen" in care.hidden() else said


def available(office, *parties):
    return [office.bank.leader.view.history.available_minor(one.account) for one in parties]


@pytest.fixture
def scam(office):
    """A mule gets KES 5,000 and passes 3,000 to a second one, who withdraws 1,000."""
    bank = office.bank
    mule, second = bank.town.parties([AccountKind.CUSTOMER] * 2)
    receipt = office.run(bank.pay(payee=mule.phone, amount_minor=500_000)).receipt
    office.run(bank.pay(mule, payee=second.phone, amount_minor=300_000))
    office.run(bank.pay(second, kind=payments_pb2.PAYMENT_KIND_CASH_OUT, payee=bank.agent.number, amount_minor=100_000))
    protect(office)
    return receipt, mule, second


def test_a_callers_loss_is_held_returned_and_reimbursed_and_the_books_agree(office, scam):
    (receipt, mule, second), bank = scam, office.bank
    before_minor, *held = available(office, bank.me, mule, second)
    care, imani, juma = office.user("neema", "care"), office.user("imani", "analyst"), office.user("juma", "finance")
    assert "exactly one" in report(care, bank.me, receipt=receipt, hours=2)
    assert "No such payment" in report(care, bank.me, receipt="ABC")
    assert "report's number: 1" in report(care, bank.me, receipt=receipt)
    assert f"KES {held[0] / 100:,.2f} is on hold because" in care.get(f"/accounts/{mule.account}")
    assert "does not have access" in care.post(CASE, decision="approve", comment="x")

    assert "Reason A <b>prize" in imani.get(CASE)
    boxes = [text_of(one) for one in re.findall("<g .*?</g>", imani.last.text, re.DOTALL)]
    assert [one.partition(" On hold ")[2] for one in boxes] == ["", *(f"{one / 100:,.2f}" for one in held), ""]
    assert re.search(r"KES 1,000.00 Withdrawal 2026-11-\S+ \S+ Cannot be held$", boxes[3])
    imani.post(CASE, decision="approve", comment="A mule")
    imani.post(f"{CASE}/payout", payout="return", return_reason="Upheld")
    imani.approve(proposal := imani.last.url.path)
    assert available(office, bank.me) == [before_minor]
    assert "Fraud report 1" in juma.approve(proposal)
    rest_minor = 500_000 - sum(held)
    assert "1: Scam" not in imani.get("/fraud-reports")
    assert "1: Scam" in imani.get("/fraud-reports", unrecovered=1)
    bank.town.fund([(bank.leader.view.parties.system(404, "fraud-reimbursements"), 200_000)])
    form = {"payout": "reimburse", "reimburse_reason": "Goodwill"}
    assert "at most the loss" in imani.post(f"{CASE}/payout", amount=(rest_minor + 1) / 100, **form)
    imani.post(f"{CASE}/payout", amount=rest_minor / 100, **form)
    juma.approve(imani.last.url.path)
    assert available(office, bank.me, mule, second) == [before_minor + 500_000, 0, 0]
    assert "Not recovered KES 0.00" in imani.get(CASE)
    assert "1: Scam" not in imani.get("/fraud-reports", unrecovered=1)
    statement = care.get(f"/accounts/{bank.me.account}/statement", **{"as": "csv"})
    assert re.search(",Reimbursement,.*,Disputed payment,.*,Send money,", statement)

    go_to(office, "2026-12-01T09:00")
    index_until_now(office)
    found = monthly(finance := office.user("wafula", "finance"), "2026-11")
    assert (found["Summary"]["Value of payments"], found["Tie-out"]["Difference"]) == ([9_000], [0])
    assert found["Fraud"]["Confirmed fraud that was paid"] == [1, 5_000]
    assert found["Fraud"]["Returned from fraud holds in the month"] == [sum(held) / 100]
    assert found["Fraud"]["Reimbursed in the month"] == [rest_minor / 100]
    assert found["Tie-out"]["Not part of a payment: Fraud reimbursements"] == [rest_minor / 100]
    books = finance.get("/books", **{"from": "2026-11-01"})
    assert re.search(r"Fraud hold 0.00 (\S+) \1 0.00 Fraud reimbursements 0.00 \S+ 2,000.00", books)
    page = bank.feed.read(1, 0, bank.store.applied_position, payments=True, transfers=True, notices=True).content
    assert [one.amount_minor for one in movements_in([page])] == [500_000, 300_000, 100_000]


def test_the_queue_begins_with_the_first_hold_to_expire_and_no_decision_is_replaced_unseen(office, scam):
    (receipt, mule, second), bank = scam, office.bank
    before = available(office, mule, second)
    care, imani, chege = office.user("neema", "care"), office.user("imani", "analyst"), office.user("chege", "analyst")
    report(care, bank.me, receipt=receipt)
    office.run(bank.pay(bank.friend, payee=bank.me.phone))
    assert "Blocked the wallet Yes" in report(care, bank.friend, fraud_kind=pb.FRAUD_KIND_TAKEOVER, hours=1)
    assert re.search("1: Scam.*2: Account takeover", imani.get("/fraud-reports"))
    assert '<span class="count">2</span>' in imani.last.text
    imani.post(CASE, decision="approve", comment="A mule", **{f"spare_{second.account}": "on"})
    assert available(office, mule, second) == [0, before[1]]
    assert re.findall(r'name="spare_(\d+)"\s+checked', imani.last.text) == [str(second.account)]
    imani.post(CASE, decision="approve", comment="")
    assert not re.search(r'name="spare_\d+"\s+checked', imani.last.text)
    assert re.search("2: Account takeover.*1: Scam", imani.get("/fraud-reports"))
    assert "already been decided" in chege.post(CASE, decision="refuse", comment="Goods arrived", decided_ns=0)
    chege.post(CASE, **chege.hidden(), decision="refuse", comment="Goods arrived")
    assert "Rejected" in chege.confirm()
    assert "Nothing yet" in chege.get("/fraud-reports", unrecovered=1)
    assert available(office, mule, second) == before
    assert re.search("rejected Fraud report 1.*Goods arrived", imani.get("/decisions"))


def test_the_picture_separates_outside_recipients_and_loses_no_money():
    first = {"depth": 1, "from_account": 5, "to_account": 9, "is_exit": True}
    path = [first | {"to_number": str(one), "amount_minor": one, "is_cancelled": one == 10} for one in range(1, 11)]
    picture, received = money_path_of(pb.FraudReport(account_number=5, path=path))
    assert (len(picture.boxes), picture.boxes[0].out_minor) == (1 + BOXES_MAX, 45)
    assert [one.amount_minor for one in received[1, OTHERS]] == [1, 2, 3]


def make_all_wait(office):
    bank, town = office.bank, office.bank.town
    handle = {"key": "system", "value": "KES/partner-hub"}
    town.commands([Command(create_account={"ledger": 404, "kind": AccountKind.LIQUIDITY, "handles": [handle]})])
    town.document("rails", terms.check_document("", PLAN.encode()), PLAN.encode())
    processor = bank.leader.pipeline.processor
    processor.risk = replace(processor.risk, fraud=None)
    protect(office, "swap_allowance_minor = 200_000\nwait_from_minor = 1\nwarns_of_scams = false")


def waiting_pages(analyst):
    analyst.get("/waiting-payments")
    return re.findall(r'href="(/waiting-payments/\w+)"', analyst.last.text)


def test_an_analyst_releases_one_waiting_payment_and_stops_the_others(office):
    bank = office.bank
    make_all_wait(office)
    imani, chege, juma = (
        office.user("imani", "analyst"),
        office.user("chege", "analyst"),
        office.user("juma", "finance"),
    )
    (mule,) = bank.town.parties([AccountKind.CUSTOMER])
    paid = [office.run(bank.pay(**one)) for one in ({}, {"payee": mule.phone}, BANK)]
    honest, inside, outside = (f"/waiting-payments/{office.run(bank.id_of(one.receipt)).hex()}" for one in paid)
    before_minor, of_friend_minor = available(office, bank.me, bank.friend)
    assert waiting_pages(imani) == [honest, inside, outside]
    assert "does not have access" in office.user("neema", "care").get("/waiting-payments")
    assert re.search("Waits until 2026-11-.*Recipient:", imani.get(inside))
    assert BANK["payee"] in (page := imani.get(outside).replace(" ", ""))
    assert "Recipient:" not in page

    release = {f"{honest[-32:]}_reason": "She pays her rent"}
    imani.post(f"{honest}/case", case="take", owner="")
    assert "imani has taken this case" in chege.post(f"{honest}/release", **release)
    imani.post(f"{honest}/release", **release)
    imani.approve(proposal := imani.last.url.path)
    assert waiting_pages(imani) == [honest, inside, outside]
    juma.approve(proposal)
    assert available(office, bank.friend) == [of_friend_minor + 50_000]
    assert "This payment is not waiting" in imani.get(honest)

    imani.post(f"{inside}/report", fraud_kind=pb.FRAUD_KIND_TAKEOVER, reported_fraud_reason="Her phone was stolen")
    assert re.search(
        "On hold KES 500.00.*Blocked the wallet Yes|Blocked the wallet Yes.*On hold KES 500.00", imani.confirm()
    )
    assert waiting_pages(imani) == []
    imani.post(CASE, decision="approve", comment="A mule")
    imani.post(f"{CASE}/payout", payout="return", return_reason="Upheld")
    juma.approve(imani.last.url.path)
    assert available(office, bank.me) == [before_minor + 2 * 50_000 + paid[2].fee_minor]


def test_care_explains_and_ends_waits_and_sees_the_allowance(office):
    bank = office.bank
    make_all_wait(office)
    care, juma, here = office.user("neema", "care"), office.user("juma", "finance"), f"/accounts/{bank.me.account}"
    assert "another KES 2,000.00 can be" in care.post(f"{here}/sim", swapped_sim_reason="Lost")
    inside = office.run(bank.id_of(office.run(bank.pay()).receipt)).hex()
    before = available(office, bank.me)
    outside = office.run(bank.id_of(office.run(bank.pay(**BANK)).receipt)).hex()
    assert re.search("will be sent at 2026-11-.*another KES 1,000.00 can be", care.get(here))
    assert f'"/outgoing/{outside}"' in care.last.text
    assert "was cancelled" in care.post(f"/outgoing/{outside}/cancel", reason="The caller has doubts")
    assert available(office, bank.me) == before

    there = f"/accounts/{bank.friend.account}"
    assert "KES 500.00 has arrived. The money can be used from 2026-11-" in care.get(there)
    assert "Waits until" in care.get(f"/stories/{inside}")
    care.post(f"{there}/waits/{inside}", **{f"{inside}_reason": "A hospital bill"})
    juma.approve(care.last.url.path)
    assert "has arrived" not in care.get(there)
    go_to(office, "2026-12-01T09:00")
    index_until_now(office)
    found = monthly(office.user("wafula", "finance"), "2026-11")
    assert (found["Summary"]["Value of payments"], found["Tie-out"]["Difference"]) == ([500], [0])


def test_care_sees_a_customers_own_limit_and_its_next_change(office):
    bank, care = office.bank, office.user("neema", "care")

    def page_after(limit_minor):
        bank.town.commands(
            own_limits.changing(bank.store, bank.me.account, limit_minor, bank.leader.view.time_ns(), 48)
        )
        return care.get(f"/accounts/{bank.me.account}")

    office.run(bank.pay())
    assert "own limit" not in page_after(200_000)
    protect(office, "own_limit_raise_h = 48")
    assert re.search("is KES 2,000.00 in 24.*KES 1,500.00 of this.*rises to KES 3,000.00 at 2026", page_after(300_000))
    assert "The limit ends at 2026-11-" in page_after(0)


def test_an_older_leader_still_serves_the_customers_page_and_the_menus_counts(office, monkeypatch):
    def leader(self, method, request, *rest, upgraded=_Caller.leader):
        if request.DESCRIPTOR.file.package in ("kibubu.holdings.v1", "kibubu.fraud_reports.v1"):
            error = grpc.aio.AioRpcError(grpc.StatusCode.UNIMPLEMENTED, grpc.aio.Metadata(), grpc.aio.Metadata(), "")
            raise _as_call_error(error, "n1", request)
        if isinstance(request, config_pb2.ListApprovalsRequest):
            return config_pb2.ListApprovalsResponse(counts={"fraud": 1})
        return upgraded(self, method, request, *rest)

    monkeypatch.setattr(_Caller, "leader", leader)
    care, here = office.user("neema", "care"), f"/accounts/{office.bank.me.account}"
    assert "upgrade the nodes first" in care.post(f"{here}/close", closed_reason="Leaving")
    imani = office.user("imani", "analyst")
    assert "Statement" in imani.get(here)
    assert '<span class="count">1</span>' in imani.last.text
    assert "The account is frozen" in care.post(f"{here}/freeze", froze_reason="Stolen")


def test_finance_proposes_dated_settings(office):
    juma, wafula = office.user("juma", "finance"), office.user("wafula", "finance")

    def propose(**changes):
        juma.get("/protection")
        main = juma.last.text.partition("<main")[2]
        shown = re.findall(r'<input name="(\w+)"[^>]*value="([^"]*)"', main)
        shown += re.findall(r'<select name="(\w+)".*?value="(\w+)" selected', main, re.DOTALL)
        return juma.post("/protection", **juma.hidden() | dict(shown) | changes)

    def in_force(day):
        return office.bank.leader.view.protection(404, local_ns(day))

    assert "controls are off" in juma.get("/protection")
    for field, value in (("cooling_days", 99), ("wait_from_minor", ""), ("effective", "2020-01-01")):
        propose(**{field: value})
        assert f'name="{field}" aria-invalid' in juma.last.text
    assert "wait_h: not set -> 5" in propose(wait_h=5, swap_allowance_minor="1,500.50")
    assert in_force("2026-11-30") is None
    wafula.approve(juma.last.url.path)
    juma.post("/language", language="fr", page="/protection")  # The shown amounts must be accepted in French too.
    propose(exempts_own_bank="False", effective="2026-12-01")
    wafula.approve(juma.last.url.path)
    assert in_force("2026-11-30") == Protection(wait_h=5, swap_allowance_minor=150_050)
    assert in_force("2026-12-01") == Protection(wait_h=5, swap_allowance_minor=150_050, exempts_own_bank=False)
    assert wafula.get("/protection").count("Effective from") == 2


def test_an_analyst_reports_only_waiting_payments_and_never_at_the_customers_cost(office):
    bank, me = office.bank, office.bank.me
    earlier = office.run(bank.id_of(office.run(bank.pay()).receipt))
    make_all_wait(office)
    *first, last = (office.run(bank.id_of(office.run(bank.pay()).receipt)) for _ in range(3))

    def file(who, **fields):
        return office.run(
            bank.call("ReportFraud", who, **{"request_id": bank.new_id(), "kind": "FRAUD_KIND_SCAM"} | fields)
        )

    for named in ({"payment_id": earlier}, {"since_s": 60}, {}):
        with pytest.raises(AbortedError, match="payment_id: an analyst can report only"):
            file("analyst/imani", account_number=me.account, **named, kind="FRAUD_KIND_TAKEOVER")

    def reject(filed):
        rejection = {"request_id": bank.new_id(), "number": filed.number, "state": "REPORT_STATE_REJECTED"}
        office.run(bank.call("DecideFraudReport", "analyst/chege", **rejection))

    for payment_id in first:
        fields = {"account_number": me.account, "payment_id": payment_id, "request_id": bank.new_id()}
        filed, again = file("analyst/imani", **fields), file("analyst/imani", **fields)
        assert (filed.held_minor, again.number, again.duplicate) == (50_000, filed.number, True)
        reject(filed)
    own = file("edge/edge", msisdn=me.phone, currency="KES", pin=PIN, payment_id=first[0])
    assert own.held_minor == 50_000
    reject(own)  # This bars the customer, but not the analyst.
    assert file("analyst/imani", account_number=me.account, payment_id=last).held_minor == 50_000
