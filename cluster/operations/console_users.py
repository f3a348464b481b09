"""Implements `kibubu console`: invites and removes users, and creates the demo's logins."""

from __future__ import annotations

import secrets
import time

from kibubu.business.v1.keys_pb2 import Key, KeyAccount

from cluster.operations import api_keys, revoked_certificates
from kibubu_shared.admin.access import console_users
from kibubu_shared.admin.access.certificates import write_secret
from kibubu_shared.admin.access.console_users import BUSINESS, ConsoleUser, ConsoleUserError
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import OPERATOR, Layout
from kibubu_shared.admin.vocabulary import CONSOLE_KEY_PREFIX, CONSOLE_ROLES, INVITATION_DAYS

DEMO_BUSINESS = "mama-mboga"


def invite(
    layout: Layout, name: str, role: str, token: str, *, is_demo: bool = False, valid_days: int = INVITATION_DAYS
) -> None:
    """Add or re-invite a member of the operator's staff. Raises ConsoleUserError or CertificateError."""
    former = console_users.read_people(layout.people_file).get(name)
    if former is not None and former.role != role:
        raise ConsoleUserError(f"NAME: {name} has the role {former.role}; remove them first")
    person = ConsoleUser(
        role, console_users.hash_of(token), is_demo=is_demo, invitation_expire_time_ns=_expiry_ns(valid_days)
    )
    console_users.add(layout.people_file, layout.certificates, name, person, token)


def _expiry_ns(valid_days: int) -> int:
    return time.time_ns() + valid_days * 86_400 * 10**9


def invite_to_business(
    layout: Layout,
    caller: Caller,
    name: str,
    token: str,
    key: Key,
    *,
    is_demo: bool = False,
    valid_days: int = INVITATION_DAYS,
) -> str:
    """Add or re-invite a business's user, with the business, accounts and rights in `key`.

    Returns the proposal ID if the key needs a second approver. If storing the key fails, the user is removed and the
    error (such as KibubuError) is raised.
    """
    path, former = layout.people_file, console_users.read_people(layout.people_file).get(name)
    if former is not None and former.business != key.business:
        raise ConsoleUserError(f"NAME: {name} belongs to {former.business or 'the staff'}; remove them first")
    if former is not None:
        _withdraw_key(caller, former)
    key.key_id, key.holder = CONSOLE_KEY_PREFIX + secrets.token_hex(8), name
    console_users.add(
        path,
        layout.certificates,
        name,
        ConsoleUser(BUSINESS, console_users.hash_of(token), key.business, key.key_id, is_demo, _expiry_ns(valid_days)),
        token,
    )
    try:
        return api_keys.put_key(
            caller, key, console_users.secret_of(console_users.own_key(path, name, token))
        ).proposal_id
    except Exception:
        console_users.remove(path, name)
        raise


def remove(layout: Layout, caller: Caller, name: str) -> None:
    """Revoke a user's certificate and API key, then remove the user. Raises ConsoleUserError or KibubuError.

    The user is removed last, so that a failed command can be repeated.
    """
    person = console_users.read_people(layout.people_file).get(name)
    if person is None:
        raise ConsoleUserError(f"NAME: nobody is called {name!r}")
    since = revoked_certificates.revocation_cutoff(console_users.own_tls(layout.people_file, layout.certificates, name))
    revoked_certificates.revoke(caller, f"{person.role}/{name}", since, OPERATOR)
    _withdraw_key(caller, person)
    console_users.remove(layout.people_file, name)


def _withdraw_key(caller: Caller, person: ConsoleUser) -> None:
    if person.key_id and (key := api_keys.find_key(caller, person.key_id)) is not None:
        key.withdrawn = True
        api_keys.put_key(caller, key)


def seed_demo(layout: Layout, caller: Caller) -> None:
    """Create one demo login named after each role, once.

    The password is random, because the cluster may come into real use.
    """
    if layout.demo_password_file.exists():
        return
    password, taken = "-".join(secrets.token_hex(2) for _ in range(4)), console_users.read_people(layout.people_file)
    free = [role for role in CONSOLE_ROLES if role not in taken or taken[role].is_demo]
    for role in (role for role in free if role != BUSINESS):
        invite(layout, role, role, password, is_demo=True)
    write_secret(layout.demo_password_file, password.encode())
    if BUSINESS in free:
        till = KeyAccount(kind="till", number="123456", currency=layout.currency)
        key = Key(business=DEMO_BUSINESS, accounts=[till], rights=api_keys.RIGHTS.values())
        invite_to_business(layout, caller, BUSINESS, password, key, is_demo=True)


def demo_logins(layout: Layout) -> tuple[list[str], str]:
    """Return the names of the demo logins and their shared password."""
    names = [name for name, person in console_users.read_people(layout.people_file).items() if person.is_demo]
    has_password = layout.demo_password_file.exists()
    return (names, layout.demo_password_file.read_text(encoding="utf-8")) if names and has_password else ([], "")
