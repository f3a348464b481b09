"""The maxima that people meet in forms: at each, and one above."""

from datetime import date, timedelta

import pytest
from kibubu.config.v1 import config_pb2

from console.limits import PAGE_ROWS, REPORT_DAYS_MAX
from console.web.context import RequestContext

LAST = date(2026, 12, 31)


@pytest.mark.parametrize("path", ["/revenue", "/interest/shares"])
def test_the_days_of_a_report(served, invite, monkeypatch, path):
    client = invite(served, "amina", "finance").begin().client
    monkeypatch.setattr(RequestContext, "ask", lambda *_: config_pb2.ListDocumentsResponse())
    for days, status in ((1, 200), (REPORT_DAYS_MAX, 200), (REPORT_DAYS_MAX + 1, 400), (0, 400)):
        period = {"from": str(LAST - timedelta(days=days - 1)), "to": str(LAST)}
        said = client.get(path, **period, earned="1", percent="90")
        assert (client.last.status_code, f"Choose 1 to {REPORT_DAYS_MAX} days" in said) == (status, status == 400)


@pytest.mark.parametrize(
    ("day", "status"), [("1999-12-31", 400), ("2000-01-01", 200), ("2200-12-31", 200), ("2201-01-01", 400)]
)
def test_the_years_of_a_day(served, invite, day, status):
    client = invite(served, "amina", "finance").begin().client
    client.get("/revenue", **{"from": day, "to": day})
    assert client.last.status_code == status


def test_the_trail_goes_on_behind_its_longest_page(served, invite):
    client = invite(served, "amina", "operations").begin().client
    for number in range(PAGE_ROWS + 1):
        served.parts.audit_log.add("baraka", "care", "searched", "/search", f"word-{number}.")
    newest = client.get("/trail", person="baraka")
    assert (newest.count("word-"), "word-0." in newest) == (PAGE_ROWS, False)
    (last,) = served.parts.audit_log.newest(person="baraka", count=PAGE_ROWS)[-1:]
    assert f"before={last['number']}" in client.last.text
    assert client.get("/trail", person="baraka", before=last["number"]).count("word-") == 1
