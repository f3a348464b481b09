"""This module keeps the login sessions, and limits the rate of wrong passwords and codes.

Sessions are in the database, so that they survive a restart and work at every console.

A session holds its user's private key. It is therefore encrypted with a key that is derived from the random session ID,
which only the browser's cookie holds: a copy of the database gives nobody a key or a login. Each session also has a
CSRF token that forms must send back, so that another site cannot make a browser move money.
"""

from __future__ import annotations

import hashlib
import secrets
import threading
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from functools import partial

import msgspec
import sqlalchemy as sa
from cryptography.exceptions import InvalidTag

from console import limits
from console.access.factors import Secrets, decrypted, encrypted
from console.access.roster import Member, Roster, is_disabled
from console.database.columns import upsert
from console.database.tables.access import login_attempts, logins
from console.navigation import BY_TOKEN
from console.records import Records
from kibubu_shared.admin.calls import Caller

_NOTE_USE_S = 10  # a session's last use is written at most this often
Notice = tuple[str, str]  # a message and an optional secret, shown once on the next page


class _Sealed(msgspec.Struct, frozen=True):
    name: str
    is_by_token: bool
    fingerprint: str
    key: bytes
    unfinished: Secrets | None
    is_invited: bool
    form_token: str


@dataclass(slots=True, repr=False, eq=False)
class _Connection:
    """A session's connection to the ledger, which its requests to this console share."""

    used_ns: int = 0
    caller: Caller | None = None


@dataclass(slots=True, repr=False, eq=False)
class Login:
    """One request's view of a session."""

    session: str
    member: Member
    connect: Callable[[], Caller]
    key: bytes  # the user's private key, as PEM
    # the secrets that the first factor decrypted, until the second factor is verified
    unfinished: Secrets | None
    is_invited: bool  # the user came with an invitation, and must still choose factors
    form_token: str
    notice: Notice | None = None
    stored_notice: Notice | None = None
    connection: _Connection = field(default_factory=_Connection)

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
        if self.connection.caller is None:
            self.connection.caller = self.connect()
        self.connection.caller.follow_files()
        return self.connection.caller


class Logins:
    def __init__(self, records: Records, roster: Roster, time_ns: Callable[[], int]) -> None:
        self._records, self._roster, self._time_ns = records, roster, time_ns
        self._connections: dict[bytes, _Connection] = {}
        self._lock = threading.Lock()

    def begin(
        self, member: Member, *, key: bytes = b"", unfinished: Secrets | None = None, is_invited: bool = False
    ) -> Login:
        """Start a session.

        Unfinished logins are limited separately, so that a password alone cannot evict a working session.
        """
        session, now_ns, is_finished = secrets.token_urlsafe(32), self._time_ns(), unfinished is None
        content = _Sealed(
            member.name, member.is_by_token, member.fingerprint, key, unfinished, is_invited, secrets.token_urlsafe(32)
        )
        with self._records.transaction("logins") as db:
            db.execute(logins.delete().where(_is_over()), {"now_ns": now_ns})
            oldest_first = sa.select(logins.c.id, logins.c.name, logins.c.number).order_by(logins.c.number)
            alike = db.execute(oldest_first.where(logins.c.is_finished == is_finished)).all()
            own = [one for one in alike if one.name == member.name]
            if len(own) >= limits.PERSON_LOGINS_MAX or len(alike) >= limits.LOGINS_MAX:
                db.execute(logins.delete().where(logins.c.id == (own or alike)[0].id))
            row = {
                "id": _id_of(session), "name": member.name, "is_finished": is_finished, "began_ns": now_ns,
                "used_ns": now_ns, "number": alike[-1].number + 1 if alike else 1,
                "sealed": encrypted(_key_of(session), content),
            }  # fmt: skip
            db.execute(logins.insert(), row)
        return self._login(session, member, content)

    def find(self, session: str, *, is_use: bool = True) -> Login | None:
        """Return a live session, or None. A session ends when its user is removed, disabled or invited again.

        `is_use` is False for an automatic refresh, which does not reset the idle timer.
        """
        if not session:
            return None
        now_ns = self._time_ns()
        with self._records.reading() as db:
            row = db.execute(_FIND, {"id": _id_of(session), "now_ns": now_ns}).first()
        if row is None:
            return None
        try:
            content = msgspec.json.decode(decrypted(_key_of(session), row.sealed), type=_Sealed)
            notice = msgspec.json.decode(decrypted(_key_of(session), row.notice), type=Notice) if row.notice else None
        except InvalidTag, ValueError:  # the row was changed in the database
            return None
        member = self._roster.find(content.name, is_by_token=content.is_by_token)
        is_same_user = member is not None and member.fingerprint == content.fingerprint
        if row.is_over or member is None or not is_same_user or is_disabled(self._records, member):
            self.end(session)
            return None
        if is_use and now_ns - row.used_ns >= _NOTE_USE_S * 10**9:
            self._update(session, used_ns=now_ns)
        login = self._login(session, member, content)
        login.notice = login.stored_notice = notice
        return login

    def _login(self, session: str, member: Member, content: _Sealed) -> Login:
        now_ns = self._time_ns()
        with self._lock:
            if (connection := self._connections.get(key := _id_of(session))) is None:
                # An idle connection closes after the last request that uses it.
                idle_since_ns = now_ns - int(limits.IDLE_S * 10**9)
                kept = {other: one for other, one in self._connections.items() if one.used_ns > idle_since_ns}
                self._connections = kept | {key: (connection := _Connection())}
            connection.used_ns = now_ns
        connect = partial(self._roster.caller_of, member, content.key)
        return Login(
            session, member, connect, content.key, content.unfinished, content.is_invited, content.form_token,
            connection=connection,
        )  # fmt: skip

    def save_notice(self, login: Login) -> None:
        """Store the notice for the next page, or that it has been shown."""
        if login.notice != login.stored_notice:
            self._update(login.session, notice=login.notice and encrypted(_key_of(login.session), login.notice))
            login.stored_notice = login.notice

    def new_challenge(self, login: Login) -> bytes:
        """Return a new WebAuthn challenge, which replaces the session's previous one."""
        self._update(login.session, challenge=(challenge := secrets.token_bytes(32)))
        return challenge

    def take_challenge(self, login: Login) -> bytes:
        """Return the pending challenge, which can be taken only once, or else one that nobody knows."""
        with self._records.transaction("logins") as db:
            challenge: bytes | None = db.scalar(sa.select(logins.c.challenge).where(_is(login.session)))
            self._update(login.session, challenge=None)
        return challenge or secrets.token_bytes(32)

    def _update(self, session: str, **values: object) -> None:
        self._records.write(logins.update().where(_is(session)).values(**values))

    def end(self, session: str) -> None:
        if session:
            self._records.write(logins.delete().where(_is(session)))
            with self._lock:
                self._connections.pop(_id_of(session), None)

    def end_others(self, login: Login) -> None:
        """End the user's other sessions at all consoles. This one gets a new ID, which ends copies of its cookie."""
        former, login.session = login.session, secrets.token_urlsafe(32)
        with self._records.transaction("logins") as db:
            db.execute(logins.delete().where(logins.c.name == login.name, ~_is(former)))
            if sealed := db.scalar(sa.select(logins.c.sealed).where(_is(former))):
                sealed = encrypted(_key_of(login.session), msgspec.Raw(decrypted(_key_of(former), sealed)))
                self._update(former, id=_id_of(login.session), sealed=sealed, notice=None)
        login.stored_notice = None

    def close(self) -> None:
        for connection in self._connections.values():
            if connection.caller is not None:
                connection.caller.close()


def _is_over() -> sa.ColumnElement[bool]:
    def is_older(column: sa.ColumnElement[int], seconds: float) -> sa.ColumnElement[bool]:
        return column <= sa.bindparam("now_ns", type_=sa.BigInteger) - int(seconds * 10**9)

    is_late = ~logins.c.is_finished & is_older(logins.c.began_ns, limits.UNFINISHED_LOGIN_S)
    return is_late | is_older(logins.c.began_ns, limits.LOGIN_S) | is_older(logins.c.used_ns, limits.IDLE_S)


_FIND = sa.select(logins, _is_over().label("is_over")).where(logins.c.id == sa.bindparam("id"))  # for each request


def _is(session: str) -> sa.ColumnElement[bool]:
    return logins.c.id == _id_of(session)


def _id_of(session: str) -> bytes:
    return hashlib.blake2b(session.encode(), digest_size=32, person=b"session id").digest()


def _key_of(session: str) -> bytes:
    return hashlib.blake2b(session.encode(), digest_size=32, person=b"session key").digest()


class LoginThrottle:
    """Counts the login attempts at all consoles.

    An attempt is counted before it is checked, so concurrent attempts cannot exceed the limit. Only known users are
    counted, which bounds the table's size.
    """

    def __init__(self, records: Records, time_ns: Callable[[], int]) -> None:
        self._records, self._time_ns = records, time_ns

    def take(self, name: str, what: str) -> bool:
        """Count an attempt, or return False if there were too many recently."""
        with self._records.transaction(f"login attempts {name}") as db:
            now_ns = self._time_ns()
            earlier = db.scalar(sa.select(login_attempts.c.times_ns).where(_attempts_of(name, what)))
            lately = [one for one in earlier or () if now_ns - one < limits.WRONG_TRIES_S * 10**9]
            if len(lately) >= limits.WRONG_TRIES_MAX:
                return False
            upsert(db, login_attempts, {"name": name, "what": what, "times_ns": [*lately, now_ns]})
            return True

    def was_right(self, name: str, what: str) -> None:
        self._records.write(login_attempts.delete().where(_attempts_of(name, what)), f"login attempts {name}")


def _attempts_of(name: str, what: str) -> sa.ColumnElement[bool]:
    return (login_attempts.c.name == name) & (login_attempts.c.what == what)
