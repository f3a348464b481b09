"""This module keeps the login sessions. A session and its user's private key exist only in this process, so a restart
ends all sessions.

The cookie holds only a random session ID. Each session also has a CSRF token that forms must send back, so that another
site cannot make a browser move money.
"""

from __future__ import annotations

import secrets
import threading
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from console.access.factors import Secrets
from console.access.roster import Member
from console.limits import IDLE_S, LOGIN_S, LOGINS_MAX, PERSON_LOGINS_MAX, UNFINISHED_LOGIN_S
from console.navigation import BY_TOKEN
from kibubu_admin.calls import Caller


@dataclass(slots=True, repr=False, eq=False)
class Login:
    member: Member
    connect: Callable[[], Caller]
    key: bytes = b""  # the user's private key, as PEM
    # the secrets that the first factor decrypted, until the second factor is verified
    unfinished: Secrets | None = None
    is_invited: bool = False  # the user came with an invitation, and must still choose factors
    challenge: bytes = b""  # the pending WebAuthn challenge
    notice: tuple[str, str] | None = None  # a message and an optional secret, shown once on the next page
    form_token: str = field(default_factory=lambda: secrets.token_urlsafe(32))
    began_s: float = 0.0
    used_s: float = 0.0
    _caller: Caller | None = None

    @property
    def name(self) -> str:
        return self.member.name

    @property
    def role(self) -> str:
        return self.member.person.role

    @property
    def menu(self) -> str:
        return BY_TOKEN if self.member.is_by_token else self.role

    @property
    def is_finished(self) -> bool:
        return self.unfinished is None

    def may_enter(self, roles: Collection[str]) -> bool:
        return self.menu in roles

    @property
    def caller(self) -> Caller:
        if self._caller is None:
            self._caller = self.connect()
        self._caller.follow_files()
        return self._caller

    def close(self) -> None:
        if self._caller is not None:
            self._caller.close()


class Logins:
    def __init__(self, monotonic: Callable[[], float] = time.monotonic) -> None:
        self._monotonic, self._turn = monotonic, threading.Lock()
        self._open: dict[str, Login] = {}

    def begin(self, login: Login) -> str:
        """Start a session, and return its ID for the cookie.

        Unfinished logins are limited separately, so that a password alone cannot evict a working session.
        """
        session = secrets.token_urlsafe(32)
        login.began_s = login.used_s = self._monotonic()
        with self._turn:
            self._open = {other: one for other, one in self._open.items() if not self._is_over(one)}
            alike = [other for other, one in self._open.items() if one.is_finished == login.is_finished]
            own = [other for other in alike if self._open[other].name == login.name]
            if len(own) >= PERSON_LOGINS_MAX or len(alike) >= LOGINS_MAX:
                del self._open[(own or alike)[0]]
            self._open[session] = login
        return session

    def find(self, session: str, *, is_use: bool = True) -> Login | None:
        """Return a live session, or None.

        `is_use` is False for an automatic refresh, which does not reset the idle timer.
        """
        login = self._open.get(session)
        if login is None or self._is_over(login):
            self.end(session)
            return None
        if is_use:
            login.used_s = self._monotonic()
        return login

    def end(self, session: str) -> None:
        """End a session. Its connections close after the last request that uses them."""
        with self._turn:
            self._open.pop(session, None)

    def end_others(self, login: Login) -> None:
        """End the user's other sessions."""
        with self._turn:
            self._open = {other: one for other, one in self._open.items() if one is login or one.name != login.name}

    def close(self) -> None:
        for login in self._open.values():
            login.close()

    def _is_over(self, login: Login) -> bool:
        now_s = self._monotonic()
        lasts_s = LOGIN_S if login.is_finished else UNFINISHED_LOGIN_S
        return now_s >= login.began_s + lasts_s or now_s >= login.used_s + IDLE_S
