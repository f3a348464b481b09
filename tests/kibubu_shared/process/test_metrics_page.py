import threading
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from prometheus_client import CollectorRegistry, Gauge

from kibubu_shared.process.start import MetricsPage, serve_metrics


@pytest.fixture
def served():
    registry = CollectorRegistry()
    with serve_metrics(("127.0.0.1", 0), registry) as server:
        url = f"http://127.0.0.1:{server.server_port}/metrics"
        yield Gauge("rows", "", registry=registry), server.get_app(), lambda: httpx.get(url, timeout=60)
        server.shutdown()


def test_a_collector_that_fails_is_one_event_of_the_log(served, caplog, capsys):
    rows, _, scrape = served
    rows.set_function(lambda: 1 / 0)
    assert scrape().status_code == 500
    assert [one.message for one in caplog.records if one.exc_info] == ["the metrics could not be collected"]
    assert "Traceback" not in capsys.readouterr().err


def test_closing_waits_for_a_scrape_and_refuses_the_next(served):
    rows, page, scrape = served
    begun, may_end, events = threading.Event(), threading.Event(), []

    def read():
        begun.set()
        may_end.wait()
        events.append("read")
        return 7

    rows.set_function(read)
    with ThreadPoolExecutor() as threads:
        first = threads.submit(scrape)
        assert begun.wait(60)
        threads.submit(lambda: page.close() or events.append("closed"))
        threading.Timer(0.05, may_end.set).start()
    assert "rows 7.0" in first.result().text
    assert (scrape().status_code, events) == (503, ["read", "closed"])


def test_another_page_answers_its_query_and_only_until_the_process_stops(caplog):
    page = MetricsPage(CollectorRegistry(), {"/share": lambda query: b"[%d]" % (6 // int(query))})
    with httpx.Client(transport=httpx.WSGITransport(page), base_url="http://process") as client:
        answer = client.get("/share?2")
        assert (answer.json(), answer.headers["content-type"]) == ([3], "application/json")
        assert [client.get(path).status_code for path in ("/share?x", "/share?0")] == [400, 500]
        assert len([one for one in caplog.records if one.exc_info]) == 1
        assert client.get("/metrics").headers["content-type"].startswith("text/plain")
        page.close()
        assert client.get("/share?2").status_code == 503
