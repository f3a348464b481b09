"""Single sign-on, against a provider on loopback."""

import threading
import time

import httpx
import pytest

from console.access.roster import disable_user
from console.database.transfer import lock_users
from kibubu_shared.admin.access import console_users
from tests.console.access.invited import actions, is_inside, login_of
from tests.console.login.provider import Provider, new_key

FAILED, NO_LOGIN = "Single sign-on failed", "is not linked to a login"
NOT_CONFIRMED = "did not confirm a new login"


@pytest.fixture(scope="module")
def provider():
    with Provider() as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.fixture
def serve_with(serve, tmp_path, monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_text("secret", encoding="utf-8")
    table = '[sso]\nissuer = "{}"\nclient_id = "console"\nsecret_file = "secret"\n{}\n'
    return lambda issuer, settings="": serve(after=table.format(issuer, settings))


@pytest.fixture
def served(serve_with, provider):
    return serve_with(provider.url)


@pytest.fixture
def sign_on(provider):
    return provider.sign_on


@pytest.fixture
def amina(served, invite, sign_on):
    amina = invite(served)
    assert "Use single sign-on" in amina.open_invitation()
    assert is_inside(sign_on(amina.client, "subject-1"))
    return amina


def test_the_invitation_ties_a_subject_which_then_signs_on_alone(served, amina, sign_on):
    assert "has no password to change" in (client := sign_on(served.client(), "subject-1")).get("/me")
    assert login_of(served, client).key == console_users.own_key(amina.file, "amina", amina.token)
    assert "Invalid invitation or token" in amina.open_invitation(served.client())
    assert amina.give_password("").last.status_code == 401


@pytest.mark.usefixtures("amina")
def test_nobody_signs_on_to_a_restored_console(served, sign_on):
    with served.parts.records.transaction() as db:
        lock_users(db)
    assert "must confirm its users" in (client := sign_on(served.client(), "subject-1")).last.text
    assert not is_inside(client)


@pytest.mark.usefixtures("amina")
def test_a_disabled_user_is_refused_and_not_recorded_as_logged_in(served, sign_on):
    disable_user(served.parts.records, served.parts.roster.named("amina"))
    client = sign_on(served.client(), "subject-1")
    assert (client.last.status_code, is_inside(client), actions(served)) == (403, False, ["logged_in"])


def test_an_unknown_subject_gets_no_login_by_its_name_nor_after_a_password(served, invite, sign_on):
    client = sign_on(invite(served).begin().give_password(), "amina")
    assert (client.last.status_code, NO_LOGIN in client.last.text, is_inside(client)) == (403, True, False)


def test_the_subject_of_another_login_is_free_only_when_that_is_removed(served, invite, amina, sign_on):
    baraka = invite(served, "baraka")
    baraka.open_invitation()
    assert "linked to another login" in sign_on(baraka.client, "subject-1").last.text
    assert not is_inside(baraka.client)
    console_users.remove(amina.file, "amina")
    assert NO_LOGIN in sign_on(served.client(), "subject-1").last.text
    assert ">baraka</a>" in sign_on(baraka.client, "subject-1").last.text


@pytest.mark.usefixtures("amina")
def test_a_new_invitation_unties_the_subject(served, invite, sign_on):
    invite(served)
    assert NO_LOGIN in sign_on(served.client(), "subject-1").last.text


@pytest.mark.usefixtures("amina")
def test_the_way_back_is_good_once_with_its_state_in_the_browser_that_left(served, provider):
    client, other = served.client(), served.client()
    back = provider.way_back(client, "subject-1")
    assert FAILED in other.get(back)
    for wrong in (back.copy_set_param("state", "guessed"), back.copy_remove_param("state"), "/sso/back"):
        assert FAILED in client.get(wrong)
    assert (is_inside(client), is_inside(other)) == (False, False)
    other.http.cookies.update(client.http.cookies)
    client.get(back)
    assert FAILED in other.get(back)
    assert (is_inside(client), is_inside(other)) == (True, False)


@pytest.mark.usefixtures("amina")
def test_a_token_that_is_not_for_this_sign_on_lets_nobody_in(served, sign_on):
    for wrong in (
        {"iss": "https://other.example"},
        {"aud": "other"},
        {"nonce": "other"},
        {"exp": 1},
        {"key": new_key()},
    ):
        client = sign_on(served.client(), "subject-1", **wrong)
        assert (FAILED in client.last.text, is_inside(client)) == (True, False), wrong


def test_a_provider_that_says_no_lets_nobody_in(served, provider):
    client = served.client()
    assert FAILED in client.get(provider.way_back(client, "subject-1").copy_set_param("error", "access_denied"))
    assert client.http.get("/sso", headers={"host": "other.example"}).status_code == 421


def test_a_sign_on_asks_for_a_new_login_at_the_configured_level(serve_with, provider):
    client = serve_with(provider.url, 'acr_values = ["gold", "silver"]').client()
    asked = httpx.URL(client.http.get("/sso").headers["location"]).params
    assert (asked["prompt"], asked["max_age"], asked["acr_values"]) == ("login", "10", "gold silver")


@pytest.mark.usefixtures("amina")
def test_an_old_session_at_the_provider_lets_nobody_in(served, sign_on):
    now_s = int(time.time())
    assert is_inside(sign_on(served.client(), "subject-1", auth_time=now_s))
    for claims in ({"auth_time": now_s - 40}, {"auth_time": 0}, {}):
        client = sign_on(served.client(), "subject-1", **claims)
        assert (NOT_CONFIRMED in client.last.text, is_inside(client)) == (True, False), claims


@pytest.mark.parametrize(
    ("settings", "refused", "accepted"),
    [
        ("require_auth_time = true", [{}], {}),
        ('acr_values = ["gold", "silver"]', [{}, {"acr": "bronze"}, {"acr": ["gold"]}], {"acr": "silver"}),
        ('amr_values = ["otp", "hwk"]', [{}, {"amr": ["pwd"]}, {"amr": []}], {"amr": ["pwd", "hwk"]}),
    ],
)
def test_settings_demand_their_claims_from_the_first_sign_on(serve_with, provider, invite, settings, refused, accepted):
    amina = invite(serve_with(provider.url, settings))
    amina.open_invitation()
    for claims in refused:
        assert NOT_CONFIRMED in provider.sign_on(amina.client, "subject-1", **claims).last.text, claims
        assert not is_inside(amina.client)
    assert is_inside(provider.sign_on(amina.client, "subject-1", auth_time=int(time.time()), **accepted))


def test_the_log_has_the_error_code_of_the_provider(served, provider, caplog):
    client = served.client()
    assert FAILED in client.get(provider.way_back(client, "subject-1").copy_set_param("code", "wrong"))
    assert "single sign-on failed: OAuthError 'invalid_grant'" in caplog.messages


def test_passwords_work_while_the_provider_is_down(serve_with, deaf_address, invite):
    amina = invite(serve_with(f"http://{deaf_address}")).begin()
    assert FAILED in amina.browser().get("/sso")
    assert is_inside(amina.log_in())
