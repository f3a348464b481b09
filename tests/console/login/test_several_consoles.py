"""Two consoles on one database, behind a load balancer that sends each request to the other console."""

import itertools

import httpx
import pytest

from console.limits import PERSON_UPLOADS_MAX, UPLOAD_KEPT_S, WRONG_TRIES_MAX
from console.pending_uploads import PendingUpload
from tests.console.access.invited import PASSWORD, is_inside
from tests.console.conftest import Served, database_table


class Balancer(httpx.BaseTransport):
    client = Served.client

    def __init__(self, *consoles):
        self.consoles, self.parts, self.now_ns = consoles, consoles[0].parts, consoles[0].now_ns
        self._turns = itertools.cycle(consoles)

    def handle_request(self, request):
        console = next(self._turns)
        console.now_ns = self.now_ns
        return console.handle_request(request)


@pytest.fixture
def database_settings(place):
    return database_table(place)


@pytest.fixture
def balancer(serve):
    return Balancer(serve(), serve())


def test_a_login_survives_a_restart(serve, invite):
    amina = invite(serve()).begin()
    amina.served.parts.close()
    restarted = serve().client()
    restarted.http.cookies = amina.client.http.cookies
    assert is_inside(restarted)


def test_a_user_logs_in_reads_a_notice_once_and_logs_out_at_all_consoles(balancer, invite):
    amina = invite(balancer).begin()
    second, new = amina.log_in(), "chungwa na embe 7"
    assert [is_inside(second), is_inside(second)] == [True, True]
    second.get("/me")
    assert "Your password was changed" in second.post("/me/password", password=PASSWORD, new_password=new, again=new)
    assert not any("Your password was changed" in second.get("/me") for _ in balancer.consoles)
    assert not any(is_inside(amina.client) for _ in balancer.consoles)
    copy = balancer.client()
    copy.http.cookies = httpx.Cookies(second.http.cookies)
    second.post("/logout")
    assert not any(is_inside(copy) for _ in balancer.consoles)


def test_a_one_time_code_and_wrong_attempts_count_at_all_consoles(balancer, invite):
    amina = invite(balancer).begin()
    amina.log_in()
    client = amina.give_password()
    for _ in balancer.consoles:
        assert "already been used" in client.post("/login/second", code=amina.code())
    for _ in range(WRONG_TRIES_MAX - 2):
        client.post("/login/second", code=amina.wrong_code())
    for _ in balancer.consoles:
        assert "Too many attempts" in client.post("/login/second", code=amina.code(1))


def test_an_upload_is_kept_for_its_user_at_all_consoles_for_a_limited_time(balancer):
    first, second = balancer.consoles
    upload = PendingUpload("june.csv", b"\0\xff", {"number": "123456"})
    for number in range(PERSON_UPLOADS_MAX + 1):
        first.now_ns += 1
        first.parts.uploads.keep("amina", str(number), upload)
    find = second.parts.uploads.find
    assert (find("amina", "0"), find("amina", "1"), find("baraka", "1")) == (None, upload, None)
    second.now_ns = first.now_ns + int(UPLOAD_KEPT_S) * 10**9
    assert find("amina", str(PERSON_UPLOADS_MAX)) is None
