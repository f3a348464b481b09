"""The import of a partner's statement and the settlement of its differences, against a leader in this process."""

import re
import threading

import pytest
from kibubu.rails.v1 import reconciliation_pb2 as pb

from console.limits import FORM_BYTES_MAX
from kibubu_client.country_clock import HOME
from kibubu_shared.tables.limits import STREAMED_SCALE
from node.products.rails.jobs.crediting import IncomingPayments
from tests.cluster.scripted import ScriptedCaller
from tests.service.products.rails.exchange import FUNDS_MINOR

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
PAGE = "/reconciliation/hub"
JOB = f"{PAGE}?currency=KES"


@pytest.fixture
def amina(served, invite, hub_ledger):
    served.now_ns = hub_ledger.hub.leader.now_ns
    return invite(served, "amina", "finance").begin().client


@pytest.fixture
def send(served, amina, hub_ledger):
    def send(*rows, **fields):
        day = str(HOME.date_of(hub_ledger.hub.leader.now_ns))
        text = "date,reference,direction,Gross" + "".join(f"\n{day},{row}" for row in rows)
        amina.post(PAGE, {"file": ("<b>.csv", text)}, to=day, **{"columns": "amount=Gross"} | fields)
        assert served.parts.jobs.find(JOB).ended.wait(60)
        return amina.get(str(amina.last.url))

    return send


def test_a_bad_file_changes_nothing_and_names_its_line(send, amina):
    assert "line 1: has no amount" in send("R1,in,5", columns="")
    said = send("R1,in,5", "R2,in,five")
    assert all(one in said for one in ("line 3, amount", "no open differences", "Reconciled days (0)"))
    assert 'value="amount=Gross"' in amina.last.text


def test_a_part_of_one_difference_goes_to_a_named_customer(send, amina, hub_ledger):
    assert "Imported before the day ended" in send("<b>R1,in,50", "R2,in,50")
    assert not re.search(r"<b>(R1|\.csv)", amina.last.text)
    both = dict(re.findall(r'name="(difference:[^"]+)" value="(\d+)"', amina.last.text))
    one = dict([min(both.items())])
    form = {"by": "SETTLED_BY_CUSTOMER", "reason": "Line 2", "kind": "msisdn", "number": "0712000002", "amount": "20"}
    for ticked, said in (({}, "at least one"), (both, "only one"), (one, "pending approval")):
        assert said in amina.post(f"{PAGE}/settle", **form, **ticked)
    hub_ledger.run(hub_ledger.hub.approve(amina.last.url.path.removeprefix("/proposals/")))
    hub_ledger.run(hub_ledger.hub.parts.shared(IncomingPayments).poll())
    assert hub_ledger.hub.available("otieno") == FUNDS_MINOR + 2_000
    said = amina.post(f"{PAGE}/settle", **form, **one)
    assert ("has changed" in said, "KES 30.00 to credit" in said) == (True, True)


def test_a_statement_may_be_larger_than_other_uploads_and_waits_for_its_turn(served, amina, monkeypatch):
    monkeypatch.setattr("console.web.guards.UPLOAD_BYTES_MAX", FORM_BYTES_MAX)
    released = threading.Event()
    job = served.parts.jobs.start(JOB, ScriptedCaller, lambda *_: released.wait(60))
    for scale, said in ((STREAMED_SCALE - 1, "is being imported"), (STREAMED_SCALE, "too large")):
        assert said in amina.post(PAGE, {"file": ("a.csv", bytes(scale * FORM_BYTES_MAX))})
    released.set()
    assert job.ended.wait(60)


def test_the_pages_show_the_days_that_a_restore_affected(served, invite, monkeypatch):
    amina, lost = invite(served, "amina", "operations").begin().client, ["2027-01-13", "2027-01-14"]
    days = pb.ListReconciledDaysResponse(partners=[{"partner": "hub", "currency": "KES", "lost_days": lost}])
    caller = ScriptedCaller(ListReconciledDays=days, ListDifferences=pb.ListDifferencesResponse())
    monkeypatch.setattr("console.web.context.RequestContext.caller", caller)
    monkeypatch.setattr("console.web.routes.menu_counts", lambda _: {})
    assert "hub Paused after a restore" in amina.get("/reconciliation")
    assert ", ".join(lost) in amina.get(PAGE)
    assert all(f'value="{day}"' in amina.last.text for day in lost)
