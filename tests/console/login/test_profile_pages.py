"""Changing one's password, the unlock code, and who may read the trail."""

import re
import threading

import pytest

from console.limits import LOGIN_S, WRONG_TRIES_MAX
from console.login import login_pages
from kibubu_shared.admin.access import console_users
from tests.console.access.invited import PASSWORD, actions, is_inside

NEW = "ugali na sukuma wiki"


def change(client, former=PASSWORD, new=NEW):
    return client.post("/me/password", password=former, new_password=new, again=new)


def test_a_new_password_ends_the_former_and_the_persons_other_logins(served, invite):
    amina, baraka = invite(served).begin(), invite(served, "baraka").begin()
    elsewhere, halfway = amina.log_in(), amina.give_password()
    assert "too easy" in change(amina.client, new="a" * 12)
    assert "Your password was changed" in change(amina.client)
    halfway.post("/login/second", code=amina.code(1))
    assert [is_inside(one) for one in (amina.client, baraka.client, elsewhere, halfway)] == [True, True, False, False]
    assert "changed_password" in actions(served)
    assert (is_inside(amina.log_in()), is_inside(amina.log_in(NEW))) == (False, True)


def test_a_new_password_ends_a_copy_of_the_cookie_and_does_not_extend_the_login(served, invite):
    amina = invite(served).begin()
    copy = amina.browser()
    copy.http.cookies.update(amina.client.http.cookies)
    for _ in range(int(LOGIN_S) // 1_200 - 1):
        served.now_ns += 1_200 * 10**9
        assert is_inside(copy)
    change(amina.client)
    assert (is_inside(amina.client), is_inside(copy)) == (True, False)
    served.now_ns += 1_200 * 10**9
    assert not is_inside(amina.client)


@pytest.mark.parametrize("check", ["opened_by", "use_step"])
def test_a_new_password_ends_a_login_whose_factor_is_being_checked(served, invite, monkeypatch, check):
    amina = invite(served).begin()
    real = getattr(served.parts.factors, check)

    def overtaken(*args):
        result = real(*args)
        monkeypatch.setattr(served.parts.factors, check, real)
        assert "Your password was changed" in change(amina.client)
        return result

    monkeypatch.setattr(served.parts.factors, check, overtaken)
    thief = amina.log_in()
    assert "changed_password" in actions(served)
    assert (is_inside(amina.client), is_inside(thief)) == (True, False)


def test_a_browser_of_the_former_password_cannot_lock_the_owner_out(served, invite):
    amina = invite(served).begin()
    thief = amina.log_in()
    change(amina.client)
    amina.client.post("/logout")
    for _ in range(WRONG_TRIES_MAX):
        amina.give_password(client=thief)
    assert is_inside(amina.log_in(NEW, amina.client))


def test_guessing_at_a_desk_left_alone_is_stopped_and_recorded(served, invite):
    amina = invite(served).begin()
    for _ in range(WRONG_TRIES_MAX):
        assert "Wrong password" in change(amina.client, "wrong")
    assert "too many attempts" in change(amina.client)
    assert actions(served) == ["logged_in", *["wrong_password"] * WRONG_TRIES_MAX]
    assert is_inside(amina.log_in())


def unlock_code(person, password=PASSWORD):
    found = re.search(r"([0-9a-f]{4} ){4}[0-9a-f]{4}", person.client.post("/me/unlock-code", unlock_proof=password))
    return found and found[0]


def unlocks(client, code, password=PASSWORD):
    client.post("/login", name="amina", password=password, unlock_code=code)
    return client.last.url.path == "/login/second"


def test_the_unlock_code_admits_a_new_browser_that_a_stranger_has_blocked(served, invite, monkeypatch):
    amina, baraka = invite(served).begin(), invite(served, "baraka").begin()
    for _ in range(WRONG_TRIES_MAX):
        amina.give_password("wrong")
    client, code = amina.browser(), unlock_code(amina)
    for wrong in ("", code[:-1], "\N{SNOWMAN}", unlock_code(baraka)):
        assert not unlocks(client, wrong)
    assert 'name="unlock_code"' in client.last.text
    monkeypatch.setattr(login_pages, "_PLACES", threading.Semaphore(0))  # a flood of passwords too
    assert unlocks(client, code.upper().replace(" ", ""))
    assert not is_inside(client)
    client.post("/login/second", code=amina.code())
    assert is_inside(client)
    change(amina.client)
    assert unlock_code(amina) is None
    assert [unlocks(amina.browser(), one, NEW) for one in (code, unlock_code(amina, NEW))] == [False, True]


def test_the_unlock_code_adds_no_attempts_to_those_of_the_own_browser(served, invite):
    amina = invite(served).begin()
    code = unlock_code(amina)
    for _ in range(WRONG_TRIES_MAX):
        assert not unlocks(amina.browser(), code, "wrong")
    assert (unlocks(amina.browser(), code), unlocks(amina.client, "")) == (False, False)


def test_operations_alone_reads_the_trail(served, invite):
    amina, otieno = invite(served).begin(), invite(served, "otieno", console_users.OPERATIONS).begin()
    assert "Your role does not have access to this page" in amina.client.get("/trail")
    assert "amina" in otieno.client.get("/trail")
    assert "amina" not in otieno.client.get("/trail", person="otieno")
    assert "amina" not in otieno.client.get("/trail", before="1")
