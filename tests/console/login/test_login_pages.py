"""From the invitation to the second factor, and all that must not let anybody in."""

import threading

import pytest

from console.access.roster import disable_user
from console.app import ROUTES
from console.limits import PASSWORD_CHARACTERS_MAX, PASSWORD_CHARACTERS_MIN, WRONG_TRIES_MAX, WRONG_TRIES_S
from console.login import login_pages
from console.web import guards
from kibubu_shared.admin.access import console_users
from tests.console.access.invited import PASSWORD, WRONG_PASSWORD, actions, is_inside, login_of

LETTERS = "twiga na ndovu " * 20


def is_asked_for_more(client):
    return (client.last.url.path, client.last.status_code) == ("/login/second", 200)


def test_the_first_login_is_by_invitation_and_later_ones_by_both_factors(served, invite):
    amina = invite(served)
    assert amina.give_password(amina.token).last.status_code == 401
    assert "Welcome, amina" in amina.open_invitation()
    assert "This code is wrong" in amina.choose(code=amina.wrong_code())
    assert not is_inside(amina.client)
    amina.choose()
    assert is_inside(amina.client)
    amina.name = " Amina "
    assert is_inside(amina.log_in())
    assert actions(served) == ["wrong_password", "logged_in", "logged_in"]
    kept = b"".join(path.read_bytes() for path in amina.file.parent.rglob("*") if path.is_file())
    assert [secret for secret in (PASSWORD, amina.token, amina.secret) if secret.encode() in kept] == []


def test_the_password_opens_the_persons_own_key_after_a_restart(serve, invite):
    amina = invite(serve()).begin()
    now_ns, amina.served = amina.served.now_ns, serve()
    amina.served.now_ns = now_ns
    assert login_of(amina.served, amina.log_in()).key == console_users.own_key(amina.file, "amina", amina.token) != b""


@pytest.mark.parametrize("length", [PASSWORD_CHARACTERS_MIN, PASSWORD_CHARACTERS_MAX])
def test_the_shortest_and_the_longest_password_count_to_their_last_letter(served, invite, length):
    amina, password = invite(served), LETTERS[: length - 1] + "é"
    amina.open_invitation()
    amina.choose(password)
    assert not is_asked_for_more(amina.give_password(password[:-1] + "e"))
    assert is_asked_for_more(amina.give_password(password[:-1] + "e\N{COMBINING ACUTE ACCENT}"))


def test_a_password_that_breaks_a_rule_is_refused_and_the_invitation_stays(served, invite):
    amina = invite(served)
    amina.open_invitation()
    for length in (0, PASSWORD_CHARACTERS_MIN - 1, PASSWORD_CHARACTERS_MAX + 1):
        assert "A password must have 12 to 200 characters" in amina.choose(LETTERS[:length])
    for easy in ("wxyz" * 3, "123456789012", "Password1234", "amina-kibubu-1", "qwertyuiopasdf"):
        assert "too easy to guess" in amina.choose(easy), easy
    assert "The passwords do not match" in amina.choose(again=PASSWORD + " ")
    assert PASSWORD not in amina.client.last.text
    assert not is_inside(amina.client)
    amina.choose()
    assert is_inside(amina.client)


def test_common_passwords_and_their_variants_are_refused(served, invite):
    amina, full_width = invite(served), "".join(chr(ord(letter) + 0xFEE0) for letter in "iloveyou1234")
    amina.open_invitation()
    for easy in ("1qaz2wsx3edc", "iloveyou1234", full_width, "P@ssw0rd2019", "Manchester123", "football" * 25):
        assert "too easy to guess" in amina.choose(easy), easy


def test_a_common_password_that_was_chosen_earlier_still_works(served, invite, monkeypatch):
    amina = invite(served)
    amina.open_invitation()
    with monkeypatch.context() as earlier:
        earlier.setattr(login_pages, "_PASSWORD_SCORE_MIN", 0)
        amina.choose("iloveyou1234")
    assert is_inside(amina.log_in("iloveyou1234"))


@pytest.mark.parametrize(("steps", "is_good"), [(-2, False), (-1, True), (0, True), (1, True), (2, False)])
def test_a_code_is_of_this_half_minute_or_a_neighbour(served, invite, steps, is_good):
    amina = invite(served).begin()
    client, code = amina.give_password(), amina.code(steps)
    client.post("/login/second", code=f"{code[:3]} {code[3:]}")
    assert is_inside(client) == is_good


def test_a_code_is_good_once_and_ends_the_earlier_ones(served, invite):
    amina = invite(served)
    amina.open_invitation()
    amina.choose()
    client = amina.give_password()
    for code in (amina.code(), amina.code(-1), "", "\N{SNOWMAN}"):
        assert "This code is wrong or has already been used" in client.post("/login/second", code=code)
    client.post("/login/second", code=amina.code(1))
    assert is_inside(client)
    assert "has already been used" in amina.give_password().post("/login/second", code=amina.code(1))
    assert actions(served).count("wrong_second_factor") == 5


@pytest.mark.parametrize("first_factor", ["invitation", "password"])
def test_no_page_opens_after_the_first_factor_alone(served, invite, first_factor):
    amina = invite(served, "amina", console_users.OPERATIONS)
    if first_factor == "password":
        client, other_step = amina.begin().give_password(), "/welcome"
    else:
        amina.open_invitation()
        client, other_step = amina.client, "/login/second"
    assert {page_route.path for page_route in ROUTES if page_route.roles is None} == {
        "/healthz", "/static/{name}", "/login", "/login/second", "/welcome", "/language",
    }  # fmt: skip
    for page_route in (page_route for page_route in ROUTES if page_route.roles is not None):
        path = page_route.path.replace("{", "").replace("}", "")
        answer = client.http.request(
            page_route.method.replace("*", "GET"), path, data={"form_token": client.form_token}
        )
        assert (answer.status_code, answer.headers.get("location")) == (303, "/login"), page_route.path
    client.get(other_step)
    assert client.last.status_code == 403
    client.post(other_step, new_password=LETTERS[:20], again=LETTERS[:20], code=amina.code())
    assert client.last.status_code == 403


def test_the_second_step_needs_its_own_form_and_gives_another_cookie(served, invite):
    amina = invite(served).begin()
    client, onlooker = amina.give_password(), amina.browser()
    onlooker.http.cookies.update(client.http.cookies)
    assert "belongs to another session" in client.post("/login/second", code=amina.code(), form_token="guessed")
    client.get("/login/second")
    client.post("/login/second", code=amina.code())
    assert (is_inside(client), is_inside(onlooker)) == (True, False)
    assert "Log in again" in onlooker.get("/login/second")


def test_a_logout_ends_the_login_for_a_copy_of_the_cookie_too(served, invite):
    amina = invite(served).begin()
    copy = amina.browser()
    copy.http.cookies.update(amina.client.http.cookies)
    assert is_inside(copy)
    amina.client.post("/logout")
    assert not is_inside(copy)


def test_wrong_passwords_lock_out_strangers_for_a_time_and_never_the_own_browser(served, invite):
    amina = invite(served).begin()
    for wrong, is_open in ((WRONG_TRIES_MAX - 1, True), (WRONG_TRIES_MAX - 1, True), (WRONG_TRIES_MAX, False)):
        assert {amina.give_password("wrong").last.status_code for _ in range(wrong)} == {401}
        assert is_asked_for_more(amina.give_password()) == is_open
    forger = amina.browser()
    forger.http.cookies.set("kibubu_device_amina", "0" * 64)
    assert WRONG_PASSWORD in amina.give_password(client=forger).last.text
    assert is_asked_for_more(amina.give_password(client=amina.client))
    served.now_ns += (int(WRONG_TRIES_S) - 1) * 10**9
    assert not is_asked_for_more(amina.give_password())
    served.now_ns += 10**9
    assert is_asked_for_more(amina.give_password())


def test_the_own_browser_has_no_more_tries_than_another(served, invite):
    amina = invite(served).begin()
    for _ in range(WRONG_TRIES_MAX):
        amina.give_password("wrong", amina.client)
    assert not is_asked_for_more(amina.give_password(client=amina.client))


def test_wrong_codes_are_counted_for_the_person_whatever_the_browser(served, invite):
    amina = invite(served).begin()
    for wrong, is_open in ((WRONG_TRIES_MAX - 1, True), (WRONG_TRIES_MAX, False)):
        for _ in range(wrong):
            assert "This code is wrong" in amina.give_password().post("/login/second", code=amina.wrong_code())
        client = amina.log_in()
        assert is_inside(client) == is_open
    assert (client.last.status_code, "Too many attempts" in client.last.text) == (429, True)


def test_wrong_codes_after_a_stolen_password_do_not_lock_out_the_own_browser(served, invite):
    amina = invite(served).begin()
    thief = amina.give_password()
    for _ in range(WRONG_TRIES_MAX):
        thief.post("/login/second", code=amina.wrong_code())
    assert is_inside(amina.log_in(client=amina.client))
    assert "Too many attempts" in thief.post("/login/second", code=amina.code(1))
    amina.give_password(client=amina.client)
    for _ in range(WRONG_TRIES_MAX):
        amina.client.post("/login/second", code=amina.wrong_code())
    assert "Too many attempts" in amina.client.post("/login/second", code=amina.code(1))


def test_a_name_that_nobody_has_gets_the_answer_of_a_wrong_password(served, invite):
    client = invite(served).begin().browser()
    said = {(client.post("/login", name=name, password="x"), client.last.status_code) for name in ("amina", "ali", "")}
    assert [(WRONG_PASSWORD in text, status) for text, status in said] == [(True, 401)]


def test_a_flood_of_passwords_costs_nobody_a_try_and_does_not_keep_the_own_browser_out(served, invite, monkeypatch):
    amina, places = invite(served).begin(), threading.BoundedSemaphore(1)
    monkeypatch.setattr(login_pages, "_PLACES", places)
    with places:
        assert {amina.give_password().last.status_code for _ in range(WRONG_TRIES_MAX)} == {429}
        assert is_asked_for_more(amina.give_password(client=amina.client))
    assert amina.give_password("wrong").last.status_code == 401
    assert is_asked_for_more(amina.give_password())


def test_an_invitation_is_used_once_even_from_two_browsers_at_a_time(served, invite):
    amina = invite(served)
    late = amina.browser()
    amina.open_invitation(late)
    late_code = amina.code()
    amina.open_invitation()
    amina.choose()
    assert "Invalid invitation or token" in amina.choose(LETTERS[:20], late, code=late_code)
    assert not is_inside(late)
    assert "Invalid invitation or token" in amina.open_invitation(amina.browser())
    assert is_inside(amina.log_in())


def test_a_new_invitation_ends_the_logins_the_password_and_the_former_invitation(served, invite):
    former, baraka = invite(served).begin(), invite(served, "baraka").begin()
    halfway, anew = former.give_password(), invite(served)
    halfway.post("/login/second", code=former.code())
    assert [is_inside(one) for one in (former.client, halfway, baraka.client)] == [False, False, True]
    assert not is_asked_for_more(former.give_password())
    assert "Invalid invitation or token" in former.open_invitation()
    assert is_inside(anew.begin().log_in())


def test_who_is_removed_is_out_at_once(served, invite):
    amina, baraka = invite(served).begin(), invite(served, "baraka")
    baraka.open_invitation()
    for name in ("amina", "baraka"):
        console_users.remove(amina.file, name)
    assert not is_inside(amina.client)
    assert not is_asked_for_more(amina.give_password())
    assert "Log in again" in baraka.choose()
    assert "Invalid invitation or token" in baraka.open_invitation()


def test_a_form_that_is_still_arriving_when_its_user_is_disabled_changes_nothing(served, invite, monkeypatch):
    amina, read_form = invite(served, "amina", console_users.OPERATIONS).begin(), guards.read_form

    def slowly(request, **how):
        disable_user(served.parts.records, served.parts.roster.named("amina"))
        return read_form(request, **how)

    monkeypatch.setattr(guards, "read_form", slowly)
    amina.client.post("/users", name="baraka", role="finance")
    assert (amina.client.last.url.path, actions(served)) == ("/login", ["logged_in"])


@pytest.mark.parametrize(
    ("setting", "gets_in"), [("", True), ("behind_tls = true\n", False), ('host_names = ["proxy.example"]\n', False)]
)
def test_the_demos_people_get_in_only_where_there_is_no_proxy(serve, invite, setting, gets_in):
    url = f"{'https' if 'tls' in setting else 'http'}://127.0.0.1:7171"
    demo = invite(serve(setting), is_demo=True, url=url)
    assert demo.give_password("wrong").last.status_code == 401
    assert "Invalid invitation or token" in demo.open_invitation()
    assert is_inside(demo.give_password(demo.token)) == gets_in


def test_choosing_a_language_leads_to_no_other_site(served):
    def after(page, language="sw"):
        return served.client().http.post("/language", data={"page": page, "language": language})

    assert after("/search?q=a").headers["location"] == "/search?q=a"
    for page in (
        "", "//other.example", "/\\other.example", "https://other.example", "/\t/other.example", " //other.example",
        "javascript:alert(1)", "/a\r\nset-cookie: a=b",
    ):  # fmt: skip
        assert after(page).headers["location"] == "/", page
    assert (dict(after("/").cookies), dict(after("/", "xx").cookies)) == ({"kibubu_language": "sw"}, {})
