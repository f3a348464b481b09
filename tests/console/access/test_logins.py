"""When a login ends."""

from __future__ import annotations

from fraud.review_page.logins import LOGIN_S, LOGINS_MAX, Logins


def test_logins_end_by_time_and_by_number() -> None:
    now = [0.0]
    logins = Logins(lambda: now[0])
    first = logins.begin("amina", "hash")
    assert logins.find(first)
    for _ in range(LOGINS_MAX):
        last = logins.begin("baraka", "hash")
    assert logins.find(first) is None
    now[0] = LOGIN_S
    assert logins.find(last) is None
