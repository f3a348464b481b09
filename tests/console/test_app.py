"""What release 0.1.0's page offered to analysts with a token: who gets in, whose forms count, what is refused."""

import pytest
from kibubu.review.v1 import review_pb2

from console.app import ROUTES
from console.limits import FIELDS_MAX, FORM_BYTES_MAX, NOTE_BYTES_MAX
from console.web.context import RequestContext
from console.web.guards import RESPONSE_HEADERS
from kibubu_shared.admin.access.certificates import issue_with_password
from kibubu_shared.admin.access.console_users import ANALYST, folder_of, new_analyst_token, remove_analyst
from tests.console.access.invited import is_inside
from tests.console.conftest import HOST

pytestmark = pytest.mark.usefixtures("no_ledger")
SELF, PAYMENT = {"origin": f"http://{HOST}"}, "/payments/" + "01" * 16


@pytest.fixture
def analysts(tmp_path):
    return tmp_path / "analysts.json"


@pytest.fixture
def client(served):
    return served.client()


@pytest.fixture
def inside(client, analysts, authority_folder):
    token = new_analyst_token(analysts, "amina")
    issue_with_password(authority_folder, folder_of(analysts), ANALYST, "amina", token)
    log_in(client, token)
    client.get("/nowhere")
    return client


def log_in(client, token, **headers):
    return client.http.post("/login", data={"token": token}, headers=headers or SELF)


def test_a_token_opens_and_its_removal_closes(client, analysts):
    token, outside = new_analyst_token(analysts, "amina"), client.http.get("/")
    assert (outside.status_code, outside.headers["location"]) == (303, "/login")
    answer = log_in(client, f" {token}\n")
    assert (answer.status_code, answer.headers["location"]) == (303, "/")
    cookie = answer.headers["set-cookie"]
    assert cookie.startswith("kibubu_review_7171=")
    assert {"httponly", "samesite=strict", "path=/"} <= set(cookie.lower().split("; "))
    assert "; secure" not in cookie.lower()  # plain HTTP on loopback
    assert token not in cookie
    assert is_inside(client)
    remove_analyst(analysts, "amina")
    assert client.http.get("/elsewhere").headers["location"] == "/login"


def test_the_configuration_of_that_release_is_enough(serve, config_file, analysts):
    lines = config_file.read_text(encoding="utf-8").splitlines(keepends=True)
    config_file.write_text("".join(one for one in lines if not one.startswith(("people", "data"))), encoding="utf-8")
    client = serve().client()
    assert client.get("/healthz") == "ok"
    assert log_in(client, "wrong").status_code == 401
    log_in(client, new_analyst_token(analysts, "amina"))
    assert is_inside(client)


def test_a_replaced_token_ends_its_logins_and_no_other(inside, analysts):
    new_analyst_token(analysts, "baraka")
    assert is_inside(inside)
    new_analyst_token(analysts, "amina")
    assert not is_inside(inside)


def test_strangers_wrong_tokens_keep_nobody_out(client, analysts):
    token = new_analyst_token(analysts, "amina")
    assert {log_in(client, "wrong").status_code for _ in range(100)} == {401}
    assert log_in(client, token).status_code == 303


def test_other_programs_cookies_log_nobody_out(served, serve, config_file, analysts):
    """A browser sends the cookies of all ports of a host, another cluster's console among them."""
    own = log_in(served.client(), new_analyst_token(analysts, "amina")).headers["set-cookie"].partition(";")[0]
    config_file.write_text(config_file.read_text(encoding="utf-8").replace(":7171", ":7271"), encoding="utf-8")
    other = log_in(serve().client("http://127.0.0.1:7271"), new_analyst_token(analysts, "baraka"), accept="*/*")
    others = other.headers["set-cookie"].partition(";")[0]
    assert own.partition("=")[0] != others.partition("=")[0]
    for cookies in (own, f'grafana={{"a": 1}}; {others}; {own}'):
        assert served.client().http.get("/elsewhere", headers={"cookie": cookies}).status_code == 404


def test_a_token_opens_the_held_payments_and_nothing_else(inside):
    own = {"/", "/payments", "/payments/{id}", "/payments/{id}/case", "/logout", "/{other:path}"}
    for page_route in (
        page_route for page_route in ROUTES if page_route.roles is not None and page_route.path not in own
    ):
        answer = inside.http.request(page_route.method, page_route.path, data={"form_token": inside.form_token})
        assert (answer.status_code, "Your role does not have access to" in answer.text) == (403, True), page_route.path


def test_only_own_forms_count(inside):
    form = {"verdict": "release"}
    for headers in ({"origin": "http://evil.example"}, {"sec-fetch-site": "cross-site"}, {"origin": "null"}):
        for path in (PAYMENT, "/login"):
            answer = inside.http.post(path, data=form | {"form_token": inside.form_token}, headers=headers)
            assert (answer.status_code, "from another site" in answer.text) == (403, True)
    for wrong in ({}, {"form_token": "guessed"}, {"form_token": "é"}):
        answer = inside.http.post(PAYMENT, data=form | wrong, headers=SELF)
        assert (answer.status_code, "belongs to another session" in answer.text) == (403, True)
    assert inside.http.post("/logout", headers=SELF).status_code == 403


def test_another_name_for_this_server_is_refused(client):
    for name in ("evil.example", "127.0.0.1:7172", "[", ""):
        assert client.http.get("/login", headers={"host": name}).status_code == 421


def test_headers_forbid_foreign_and_inline_scripts_frames_and_caches(client):
    headers = client.http.get("/login").headers
    policy = headers["content-security-policy"]
    assert {"default-src 'none'", "frame-ancestors 'none'", "script-src 'self'"} <= set(policy.split("; "))
    assert "unsafe" not in policy
    assert headers["cache-control"] == "no-store"


@pytest.mark.parametrize(
    ("method", "path", "body", "status"),
    [
        ("PUT", "/", b"", 405),
        ("HEAD", "/login", b"", 405),
        ("POST", "/login", b"x" * FORM_BYTES_MAX, 401),
        ("POST", "/login", b"x" * (FORM_BYTES_MAX + 1), 413),
        ("POST", "/login", b"&".join([b"a=1"] * FIELDS_MAX), 401),
        ("POST", "/login", b"&".join([b"a=1"] * (FIELDS_MAX + 1)), 400),
        ("POST", "/login", b"\xff\xfe", 400),
        ("GET", "/payments/rubbish", b"", 303),
        ("GET", "/static/app.py", b"", 404),
    ],
    ids=lambda value: f"{len(value)} bytes" if isinstance(value, bytes) else None,
)
def test_bad_requests(client, method, path, body, status):
    answer = client.http.request(method, path, content=body, headers=SELF)
    assert answer.status_code == status
    assert "Traceback" not in answer.text
    assert RESPONSE_HEADERS.items() <= dict(answer.headers).items()


def test_behind_tls_the_cookie_is_secure(serve, analysts):
    answer = log_in(serve("behind_tls = true\n").client(), new_analyst_token(analysts, "amina"))
    assert "; secure" in answer.headers["set-cookie"].lower()


def test_what_fails_behind_the_page_is_shown_and_counted(served, inside, analysts):
    assert "The ledger is not available. Nothing was changed. Try again in a moment." in inside.get("/")
    analysts.write_text("[", encoding="utf-8")
    assert "could not read or write its database or a file" in inside.get("/")
    for status in ("303", "503", "500"):
        assert served.registry.get_sample_value("kibubu_review_answers_total", {"status": status}) == 1


def test_inside_bad_ids_and_verdicts_name_the_rule(inside):
    assert "There is no such page" in inside.get("/payments/rubbish")
    assert "Choose Release or Reject" in inside.post(PAYMENT, verdict="maybe")
    assert inside.last.status_code == 400
    assert "The limit is 500 bytes" in inside.post(PAYMENT, verdict="release", comment="x" * (NOTE_BYTES_MAX + 1))
    assert inside.last.status_code == 400
    assert inside.http.post("/logout", data={"form_token": inside.form_token}).headers["location"] == "/login"
    inside.http.cookies.set("kibubu_review_7171", "old")
    assert inside.http.get("/").headers["location"] == "/login"


def test_a_verdict_in_the_form_of_that_release_is_given_and_counted(served, inside, monkeypatch):
    decided, comment = [], "x" * NOTE_BYTES_MAX

    def ask(_visit, request):
        if isinstance(request, review_pb2.GetHeldPaymentRequest):
            payment = review_pb2.HeldPayment(currency="KES")
            return review_pb2.GetHeldPaymentResponse(found=request.payment_id == b"\1" * 16, payment=payment)
        decided.append((request.verdict, request.comment))
        return review_pb2.DecideHeldPaymentResponse(status=len(decided) - 1)

    monkeypatch.setattr(RequestContext, "ask", ask)
    form = {"form_token": inside.form_token, "verdict": "release", "comment": comment}
    for said in ("The payment was released", "already been decided"):
        answer = inside.http.post(PAYMENT, data=form)
        assert (answer.status_code, said in answer.text) == (200, True)
    assert decided[0] == (review_pb2.VERDICT_RELEASE, comment)
    assert served.registry.get_sample_value("kibubu_review_verdicts_total", {"verdict": "release"}) == 1
    assert "No held payment has this ID" in inside.get("/payments/" + "02" * 16)


def test_a_verdict_needs_the_analysts_own_certificate(inside, analysts):
    log_in(inside, new_analyst_token(analysts, "amina"))  # the certificate is of the former token
    inside.get("/nowhere")
    assert "No certificate matches your login" in inside.post(PAYMENT, verdict="release")
    assert inside.last.status_code == 403
    remove_analyst(analysts, "amina")
    assert not list(folder_of(analysts).iterdir())
