"""This module reads the users who may log in from the two files that the CLI writes, and records who is disabled.

A new invitation enables a disabled user again. Restored records lack the latest dismissals, so they disable everybody
until the users are confirmed on the host.

A file is read again whenever it changes.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import sqlalchemy as sa

from console.config import ConsoleConfig
from console.database.columns import upsert
from console.database.tables.care import ALL_USERS, disabled_users
from console.errors import RefusedError
from console.languages import N_
from console.limits import LEDGER_DEADLINE_S
from console.records import Records
from kibubu_shared.admin.access import console_users
from kibubu_shared.admin.access.certificates import TlsPaths
from kibubu_shared.admin.access.console_users import ConsoleUser, ConsoleUserError, read_analysts
from kibubu_shared.admin.calls import Caller

_c = disabled_users.c
_IS_OWN = (_c.name == sa.bindparam("name")) & (_c.invitation_hash == sa.bindparam("invitation_hash"))
_DISABLED = sa.select(_c.name).where(_IS_OWN | (_c.name == ALL_USERS))


@dataclass(frozen=True, slots=True)
class Member:
    name: str
    person: ConsoleUser
    file: Path
    is_by_token: bool = False

    @property
    def fingerprint(self) -> str:
        """A value that changes whenever anything about the user changes."""
        return hashlib.sha256(repr(self.person).encode()).hexdigest()


class _File:
    def __init__(self, path: Path | None, read: Callable[[Path], list[Member]]) -> None:
        self._path, self._read = path, read
        self._state: tuple[object, dict[str, Member], dict[str, Member]] = (None, {}, {})

    def members(self) -> tuple[dict[str, Member], dict[str, Member]]:
        """Return the users by name and by the hash of their invitation. Raises ConsoleUserError."""
        if self._path is None:
            return {}, {}
        try:
            stat = self._path.stat()
        except FileNotFoundError:
            return {}, {}
        except OSError as error:
            raise ConsoleUserError(f"{self._path}: {error}") from error
        if (version := (stat.st_ino, stat.st_mtime_ns, stat.st_size)) != self._state[0]:
            found = self._read(self._path)
            invited = {one.person.invitation_hash: one for one in found if not one.person.is_demo}
            self._state = version, {one.name: one for one in found}, invited
        return self._state[1:]


class Roster:
    def __init__(self, config: ConsoleConfig) -> None:
        self._config = config
        self._people = _File(config.file.people_file, self._read_people)
        self._analysts = _File(config.file.analysts_file, _read_analysts)

    def _read_people(self, path: Path) -> list[Member]:
        """Return the file's users.

        Demo users have no second factor, so they are left out if the console is behind a proxy.
        """
        has_proxy = self._config.file.behind_tls or self._config.file.host_names
        found = console_users.read_people(path).items()
        return [Member(name, one, path) for name, one in found if not (one.is_demo and has_proxy)]

    def named(self, name: str) -> Member | None:
        return self._people.members()[0].get(name)

    def members(self) -> list[Member]:
        return [*self._people.members()[0].values()]

    def with_token(self, token: str) -> Member | None:
        hashed = console_users.hash_of(token)
        return self._analysts.members()[1].get(hashed) or self._people.members()[1].get(hashed)

    def find(self, name: str, *, is_by_token: bool) -> Member | None:
        return (self._analysts if is_by_token else self._people).members()[0].get(name)

    def own_caller(self) -> Caller:
        """Return a caller with the console's own certificate, whose calls leave no audit record in the ledger."""
        own = self._config.file.tls
        tls = TlsPaths(own.ca, own.cert, own.key)
        return Caller(self._config.file.nodes, tls, deadline_s=LEDGER_DEADLINE_S, is_far=True)

    def caller_of(self, member: Member, key: bytes) -> Caller:
        if not key:
            raise RefusedError(N_("No certificate matches your login. Ask for a new invitation."), status=403)
        tls = console_users.own_tls(member.file, self._config.tls.ca, member.name)
        return Caller(self._config.file.nodes, tls, deadline_s=LEDGER_DEADLINE_S, is_far=True, key=key)


def _read_analysts(path: Path) -> list[Member]:
    found = read_analysts(path).items()
    return [Member(name, ConsoleUser(console_users.ANALYST, hashed), path, True) for name, hashed in found]


def disable_user(records: Records, member: Member) -> None:
    with records.transaction() as db:
        upsert(db, disabled_users, {"name": member.name, "invitation_hash": member.person.invitation_hash})


def is_disabled(records: Records, member: Member) -> bool:
    return records.scalar(_DISABLED, name=member.name, invitation_hash=member.person.invitation_hash) is not None


def are_users_unconfirmed(records: Records) -> bool:
    return records.scalar(sa.select(_c.name).where(_c.name == ALL_USERS)) is not None


def confirm_users(records: Records) -> None:
    """Let in the users who are not disabled by name."""
    records.write(disabled_users.delete().where(_c.name == ALL_USERS))
