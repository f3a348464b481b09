"""A month of a partner's statements is reconciled in a browser, against a leader whose clock the test moves."""

import random
import socket
import threading
from datetime import UTC, timedelta

import pytest
import uvicorn
from kibubu.rails.v1 import rails_pb2 as pb

from console.app import application
from kibubu_client.country_clock import HOME
from tests.console.conftest import HOST
from tests.console.days.desk import Desk
from tests.kibubu_shared.tables.savings import saved
from tests.service.products.rails.hub import BANK

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(400)]
DAYS, PAGE = 30, "/reconciliation/hub"
OURS, THEIRS, AMOUNTS = "Only in our books", "Only on the statement", "Different amounts"


@pytest.fixture(autouse=True)
def _within_one_day():
    """This test needs neither a cluster nor the real clock."""


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0)) as opened:
        yield opened


@pytest.fixture
def config_file(config_file, listener):
    config_file.write_text(config_file.read_text().replace(HOST, f"127.0.0.1:{listener.getsockname()[1]}"))
    return config_file


@pytest.fixture
def desk(browser, served, listener):
    app = application(served.parts, follows=False)
    server = uvicorn.Server(uvicorn.Config(app, loop="asyncio", ws="none", lifespan="off", log_config=None))
    (thread := threading.Thread(target=server.run, args=([listener],))).start()
    yield (made := Desk(browser, None, f"http://127.0.0.1:{listener.getsockname()[1]}"))
    server.should_exit = True
    browser.get("about:blank")
    thread.join()
    made.forget()
    assert made.problems_of_the_browser() == []


async def live_a_month(hub, first_day):
    """Return the partner's rows as (time, text), and each planted difference's kind and amounts by its reference."""
    chance, rows, planted = random.Random(53), [], {}
    faults = ["missing", "unknown", "amount", "twice", "failed"] * 2
    faults = dict(zip(sorted(chance.sample(range(DAYS), len(faults))), faults, strict=True))

    def write(payment_id, reference, minor, status="success", skew_s=0):
        text = f"{payment_id},{reference},{'out' if payment_id else 'in'},{minor / 100:.2f},{status}"
        rows.append((HOME.local(hub.leader.now_ns + skew_s * 10**9), text))

    for day in range(DAYS):
        # The partner books each day's first and last payments on the other side of midnight.
        times = ((1, -5 * (day > 0)), (30_000, 0), (40_000, 0), (50_000, 0), (86_398, 5 * (day < DAYS - 1)))
        for at, (second, skew_s) in enumerate(times):
            hub.leader.now_ns = HOME.start_ns(first_day + timedelta(day)) + second * 10**9
            number, minor = (0xAB << 120) + 10 * day + at, chance.choice((2_000, 2_000, 3_500))
            reference, payment_id = f"T{day}-{at}", "" if at == 2 else f"{number:032x}"
            has_failed = at == 3 and day % 3 == 0
            if payment_id:
                await hub.leader.pay(number, amount_minor=minor, **BANK)
                await hub.claims()
                outcome = pb.OUTCOME_FAILED if has_failed else pb.OUTCOME_SETTLED
                await hub.report(number, outcome, partner="hub", provider_reference=reference)
            else:
                await hub.receive(reference=reference, amount_minor=minor)
            fault = faults.get(day) if at in (1, 2) else None
            if fault != "missing":
                status = "failed" if has_failed or fault == "failed" else "success"
                write(payment_id, reference, minor + (fault == "amount"), status, skew_s)
            if fault == "unknown":
                write(payment_id.replace("ab", "cd"), f"X{reference}", minor)
                planted[f"X{reference}"] = THEIRS, 0, minor
            elif fault == "twice":
                write(payment_id, reference, minor)
                planted[reference] = AMOUNTS, minor, 2 * minor
            elif fault:
                planted[reference] = (AMOUNTS, minor, minor + 1) if fault == "amount" else (OURS, minor, 0)
            if at == 3 and day % 3 == 1:
                returned = number, reference, minor
            elif at == 3 and day % 3 == 2:  # Both sides book the return of yesterday's payment.
                await hub.report(returned[0], pb.OUTCOME_REVERSED, partner="hub")
                write(f"{returned[0]:032x}", returned[1], -returned[2])
    await hub.wait(36_000)
    return rows, planted


def listed(desk):
    script = "return [...document.querySelectorAll('#settle tbody tr')].map(r => [...r.cells].map(c => c.innerText))"
    return sorted(
        (row[0].strip(), (row[2].splitlines()[0].strip(), *(int(one.split()[1].replace(".", "")) for one in row[4:6])))
        for row in desk.browser.execute_script(script)
    )


def test_every_planted_difference_is_listed_and_no_other(desk, served, invite, hub_ledger, tmp_path):
    hub = hub_ledger.hub
    first_day = HOME.date_of(hub.leader.now_ns) + timedelta(1)
    rows, planted = hub_ledger.run(live_a_month(hub, first_day))
    served.now_ns = hub.leader.now_ns
    users = {name: invite(served, name, "finance", url=desk.url).begin().client for name in ("amina", "baraka")}

    def go_as(name, path):
        for cookie, value in users[name].http.cookies.items():
            desk.browser.execute_cdp_cmd("Network.setCookie", {"name": cookie, "value": value, "url": desk.url})
        desk.go(path)

    def settle(by):
        desk.send("#settle", "button.primary", by=f"SETTLED_BY_{by}", reason="Confirmed by the partner")
        assert "another person must approve it" in desk.text()
        go_as("baraka", desk.path)
        desk.press("#decide [value=approve]")
        assert "The change has been applied" in desk.text("body")
        go_as("amina", PAGE)

    go_as("amina", PAGE)
    # The statements arrive out of order, and two of them overlap.
    for start, end, way in ((7, 15, "xlsx"), (0, 6, "plain"), (29, 29, "unicode text"), (14, 28, "decimal commas")):
        first, last = first_day + timedelta(start), first_day + timedelta(end)
        own = (f"{when.astimezone(UTC):%F %T},{text}\n" for when, text in rows if first <= when.date() <= last)
        file = saved(tmp_path, "Date (UTC),EndToEndId,Transaction ID,Direction,Amount,Status\n" + "".join(own), way)
        desk.send("#import", file=file, **{"from": first, "to": last})
        desk.shows(f"{first} to {last}", "#imported")
    assert len(planted) == 20
    assert listed(desk) == sorted(planted.items())
    assert f"Reconciled days ({DAYS})" in desk.see("partner-differences")

    before_minor = hub.available("wanjiku") - hub.available("otieno")
    desk.follow(OURS)
    desk.one("#settle [data-select]").click()
    settle("CUSTOMER")
    moved_minor = sum(ours for kind, ours, _ in planted.values() if kind == OURS)
    assert hub.available("wanjiku") - hub.available("otieno") == before_minor + moved_minor
    assert listed(desk) == sorted(one for one in planted.items() if one[1][0] != OURS)
    desk.one("#settle [data-select]").click()
    settle("NOBODY")
    assert "There are no open differences." in desk.text()
    desk.follow("Reconciliation")
    assert f"hub {first_day + timedelta(DAYS - 1)} 0 0" in desk.see("partner-reconciliation")
