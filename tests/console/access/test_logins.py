"""When a login ends."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from console.access.factors import Secrets
from console.access.logins import Logins
from console.access.roster import Member
from console.database.tables import access
from console.limits import IDLE_S, LOGIN_S, PERSON_LOGINS_MAX, UNFINISHED_LOGIN_S
from kibubu_shared.admin.access.console_users import CARE, ConsoleUser


def member(name):
    return Member(name, ConsoleUser(CARE, "hash"), Path())


class Clocked(Logins):
    def __init__(self, records):
        roster = SimpleNamespace(find=lambda name, is_by_token: member(name), caller_of=lambda member, key: None)
        super().__init__(records, roster, lambda: int(self.now_s) * 10**9)
        self.now_s = 0.0

    def of(self, name="amina", *, is_finished=True):
        return self.begin(member(name), unfinished=None if is_finished else Secrets("token")).session

    def has_at(self, now_s, session, **how):
        self.now_s = now_s
        return self.find(session, **how) is not None

    def has(self, sessions):
        return [self.find(session) is not None for session in sessions]


@pytest.fixture
def logins(records):
    return Clocked(records)


def test_a_login_ends_by_time_however_busy(logins):
    session = logins.of()
    assert all(logins.has_at(now_s, session) for now_s in (*range(0, int(LOGIN_S), 600), LOGIN_S - 1))
    assert not logins.has_at(LOGIN_S, session)


def test_a_login_ends_when_it_is_left_alone(logins):
    used, idle = logins.of(), logins.of()
    assert logins.has_at(IDLE_S - 1, used)
    assert (logins.has_at(IDLE_S, idle), logins.has_at(IDLE_S, used)) == (False, True)


def test_a_page_that_refreshes_itself_keeps_no_login_alive(logins):
    session = logins.of()
    assert logins.has_at(IDLE_S - 1, session, is_use=False)
    assert not logins.has_at(IDLE_S, session)


def test_the_second_factor_must_come_soon(logins):
    session = logins.of(is_finished=False)
    assert logins.has_at(UNFINISHED_LOGIN_S - 1, session)
    assert not logins.has_at(UNFINISHED_LOGIN_S, session)


def test_one_login_too_many_ends_the_persons_own_oldest(logins):
    other, own = logins.of("baraka"), [logins.of() for _ in range(PERSON_LOGINS_MAX)]
    assert all(logins.has(own))
    own.append(logins.of())
    assert logins.has([other, *own]) == [True, False, *[True] * PERSON_LOGINS_MAX]


def test_one_login_too_many_of_all_ends_the_oldest(logins, monkeypatch):
    monkeypatch.setattr("console.limits.LOGINS_MAX", 3)
    sessions = [logins.of(name) for name in "abc"]
    assert all(logins.has(sessions))
    assert logins.has([*sessions, logins.of("d")]) == [False, True, True, True]


def test_a_password_alone_ends_nobodys_work(logins):
    working, halfway = logins.of(), [logins.of(is_finished=False) for _ in range(PERSON_LOGINS_MAX + 1)]
    assert logins.has([working, *halfway]) == [True, False, *[True] * PERSON_LOGINS_MAX]


def test_the_database_alone_reveals_no_key_and_gives_no_login(logins, records):
    own, other = logins.begin(member("amina"), key=b"private key"), logins.begin(member("baraka"))
    own.notice = "Your secret", "secret of an API key"
    logins.save_notice(own)
    found = logins.find(own.session)
    assert (found.key, found.notice) == (b"private key", own.notice)
    with records.transaction() as db:
        row = db.execute(access.logins.select().where(access.logins.c.name == "amina")).one()
        db.execute(access.logins.update().values(sealed=row.sealed))
    assert not [text for text in (own.session, own.form_token, "private", "cHJpdmF0", "secret") if text in repr(row)]
    assert logins.has([other.session, row.id.hex(), own.session]) == [False, False, True]


def test_a_challenge_is_taken_once(logins):
    login = logins.begin(member("amina"))
    challenge = logins.new_challenge(login)
    assert logins.take_challenge(login) == challenge != logins.take_challenge(login)
