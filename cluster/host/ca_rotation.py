"""Implements `kibubu host ca`, which replaces the certificate authority (CA) in four steps.

First everybody trusts both CAs, then the staff get new certificates, then the hosts do, and finally the old CA is
dropped. The staff come first because they need their new folders to trust the hosts' new certificates. A step can be
repeated, and is refused while it would cut somebody off. `successor.crt` marks a rotation in progress.
"""

from __future__ import annotations

import datetime
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509

from cluster.host import certificate_signing
from cluster.host.certificate_signing import is_usable_root, pem_chain, read_certificates
from cluster.host.keys import KeysInUse, read_keys_in_use, require_keys_in_use
from cluster.host.plan import EXTERNAL, OWN, Plan
from cluster.host.services import HostError
from kibubu_client.certificates import authority_id, caller_id, signers_of
from kibubu_shared.admin.access import certificate_authority, certificates, console_users
from kibubu_shared.admin.access.certificate_authority import folder_lock, make_successor, trusted, write_atomically
from kibubu_shared.admin.access.certificates import tls_paths
from kibubu_shared.admin.layout import OPERATOR

_SUCCESSOR, _SUCCESSOR_KEY = "successor.crt", "successor.key"
_CUTS_OFF = (
    "nothing was changed, since it would disconnect the following (--without NAME leaves out a host or a caller):"
)


def is_under_way(plan: Plan) -> bool:
    return (plan.certificates / _SUCCESSOR).exists()


def begin(plan: Plan, outside: Path | None) -> list[str]:
    """Add a new CA to the folder's trusted CAs, and return its IDs. Raises HostError."""
    if (outside is None) != (plan.file.authority == OWN):
        raise HostError(f'--authority: must be given if and only if the plan says authority = "{EXTERNAL}"')
    folder = plan.certificates
    with folder_lock(folder):
        old = trusted(folder)
        if not is_under_way(plan):
            made = _checked(outside, old) if outside else [make_successor(folder / _SUCCESSOR_KEY)]
            write_atomically(folder / _SUCCESSOR, pem_chain(made), 0o644)
        new = read_certificates(folder / _SUCCESSOR)
        if outside is not None and read_certificates(outside) != new:
            raise HostError(f"--authority: the rotation to the CA in {folder / _SUCCESSOR} is not finished")
        _replace_trusted(folder, [*old, *(one for one in new if one not in old)])
    return list(map(authority_id, new))


def _replace_trusted(folder: Path, authorities: list[x509.Certificate]) -> None:
    certificate_authority.write_trusted(folder, authorities, proved=certificate_authority.roles_are_proved(folder))


def _checked(outside: Path, old: list[x509.Certificate]) -> list[x509.Certificate]:
    new = read_certificates(outside)
    if not any(map(is_usable_root, new)):
        raise HostError(f"--authority: {outside} must hold a root authority that is valid now")
    if set(map(authority_id, new)) & set(map(authority_id, old)):
        raise HostError(
            f"--authority: {outside} holds a CA that is trusted already, so the old certificates would stay valid"
        )
    return new


@dataclass(frozen=True, slots=True)
class _Holder:
    role: str
    name: str
    cert: Path

    def __str__(self) -> str:
        return f"{self.role}/{self.name}"

    @property
    def begins(self) -> datetime.datetime:
        return read_certificates(self.cert)[0].not_valid_before_utc


def _people_in(keys: Path) -> list[_Holder]:
    analysts = [_Holder(console_users.ANALYST, one.stem, one) for one in sorted(keys.glob("analysts/*.crt"))]
    invited = console_users.read_people(keys / "people.json").items()
    return analysts + [_Holder(one.role, name, keys / "people" / f"{name}.crt") for name, one in invited]


class CaRotation:
    """Performs the steps of a CA rotation after `begin`. Every method can raise HostError.

    `revoked` maps each revoked ROLE/NAME to the time from which its certificates are valid. `without` names the hosts
    and callers that may lose access.
    """

    def __init__(
        self, plan: Plan, revoked: Mapping[str, datetime.datetime], without: Collection[str] = (), wait_s: float = 0
    ) -> None:
        self._plan, self._folder, self._revoked = plan, plan.certificates, revoked
        self._without, self._wait_s = without, wait_s
        if unknown := [name for name in without if "/" not in name and name not in plan.file.hosts]:
            raise HostError(f"--without: must be a host of the plan or ROLE/NAME, is {unknown[0]!r}")
        if not is_under_way(plan):
            raise HostError("no CA rotation is under way: run `kibubu host ca begin` first")
        self._new = read_certificates(self._folder / _SUCCESSOR)
        self._new_ids = set(map(authority_id, self._new))
        self._planned = [_Holder(*one, tls_paths(self._folder, *one).cert) for one in plan.certified]
        if revived := next(filter(self._is_revoked, self._planned), None):
            raise HostError(
                f"{revived} is revoked, and a new certificate would let it in again: take it out of the "
                f"plan, or run `kibubu certificate revoke {revived} --replace`"
            )
        self._people = [one for one in _people_in(plan.pin_key_file.parent) if not self._is_revoked(one)]

    def certify_staff(self) -> list[str]:
        self._require(self._distrusting)
        return self._certify([one for one in self._planned if one.role == OPERATOR])

    def certify_hosts(self) -> list[str]:
        """Issue new certificates to the processes and the console's users, and return their holders."""
        self._require(self._distrusting, self._callers_behind)
        return self._certify([*self._planned, *(self._people if self._plan.file.authority == OWN else ())])

    def drop(self, confirm: Callable[[], None]) -> None:
        self._require(self._uncertified, self._distrusting, self._processes_behind, self._callers_behind)
        confirm()
        with folder_lock(self._folder):
            _replace_trusted(self._folder, self._new)
            (self._folder / _SUCCESSOR).unlink()

    def _certify(self, holders: list[_Holder]) -> list[str]:
        """Issue or request a new certificate for each holder that lacks one, and return those holders.

        A new certificate never starts earlier than the one it replaces, so existing revocations keep their meaning.
        """
        if (key := self._folder / _SUCCESSOR_KEY).exists():
            key.replace(self._folder / "ca.key")
        waiting = [one for one in holders if not self._is_new(one)]
        for one in waiting:
            if self._plan.file.authority != OWN:
                certificate_signing.signing_request(self._plan, one.role, one.name)
            elif one not in self._planned:
                certificates.reissue(self._folder, one.cert, one.role, one.name)
            elif one.cert.exists():
                certificates.renew(tls_paths(self._folder, one.role, one.name), one.role, one.name, one.begins)
        return list(map(str, waiting))

    def _is_new(self, holder: _Holder) -> bool:
        return holder.cert.exists() and bool(signers_of(read_certificates(holder.cert), self._new))

    def _is_revoked(self, holder: _Holder) -> bool:
        return str(holder) in self._revoked and holder.cert.exists() and holder.begins < self._revoked[str(holder)]

    def _require(self, *rules: Callable[[list[KeysInUse]], list[str]]) -> None:
        def obstacles() -> list[str]:
            found = read_keys_in_use(self._plan, self._without)
            troubles = [f"{one} {one.trouble}" for one in found if one.trouble]
            return troubles or next(filter(None, (rule(found) for rule in rules)), [])

        require_keys_in_use(obstacles, self._wait_s, _CUTS_OFF)

    def _distrusting(self, found: list[KeysInUse]) -> list[str]:
        behind = (one for one in found if not self._new_ids <= set(one.authorities))
        return [f"{one} does not trust the new authority: install its bundle" for one in behind]

    def _processes_behind(self, found: list[KeysInUse]) -> list[str]:
        behind = (one for one in found if not self._new_ids & one.signers)
        return [f"{one} uses its old certificate: install its bundle" for one in behind]

    def _uncertified(self, found: list[KeysInUse]) -> list[str]:
        holders = [*self._planned, *(one for one in self._people if str(one) not in self._without)]
        return [
            f"{one} has no certificate of the new authority in {one.cert}" for one in holders if not self._is_new(one)
        ]

    def _callers_behind(self, found: list[KeysInUse]) -> list[str]:
        """List the callers that have not yet used a new certificate: the staff, and any others seen during the
        rotation.
        """
        calls = {call for one in found for call in one.callers}
        known = map(str, (*self._planned, *self._people, *self._revoked, *self._without))
        strangers = {caller for caller, _ in calls} - set(map(caller_id, known))
        names = {caller_id(str(one)): str(one) for one in self._planned if one.role == OPERATOR}
        names |= {caller: caller for caller in sorted(strangers)}
        moved = {caller for caller, signer in calls if signer in self._new_ids}
        behind = (name for caller, name in names.items() if caller not in moved and name not in self._without)
        return [f"{name} has not called with a certificate of the new authority" for name in behind]
