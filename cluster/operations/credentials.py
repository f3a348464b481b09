"""Grants and revokes access to a running cluster: businesses' API keys, console users and certificates."""

from __future__ import annotations

import datetime
import re
import secrets
import time
from collections.abc import Iterator

from cryptography import x509
from kibubu.business.v1 import keys_pb2
from kibubu.business.v1.keys_pb2 import Key, KeyAccount
from kibubu.business.v1.keys_pb2_grpc import KeysServiceStub

from cluster.operations import documents
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.access import console_users
from kibubu_shared.admin.access.certificates import TRUST_DOMAIN, TlsPaths, renew, write_secret
from kibubu_shared.admin.access.console_users import BUSINESS, ConsoleUser, ConsoleUserError
from kibubu_shared.admin.calls import Caller, all_items
from kibubu_shared.admin.layout import OPERATOR, Layout
from kibubu_shared.admin.money import money
from kibubu_shared.admin.vocabulary import COMMAND_DONE, CONSOLE_KEY_PREFIX, CONSOLE_ROLES, INVITATION_DAYS

KEY_RIGHTS = {
    name.removeprefix("RIGHT_").lower().replace("_", "-"): right for name, right in keys_pb2.Right.items() if right
}
KEY_REPEATS = {name.removeprefix("REPEATS_").lower(): value for name, value in keys_pb2.Repeats.items() if value}


def new_secret() -> str:
    """Return 128 random bits as 32 hexadecimal digits, a form that every provider's client libraries accept."""
    return secrets.token_hex(16)


def put_key(caller: Caller, key: Key, secret: str = "", former_secret_lifetime_s: int = 0) -> keys_pb2.PutKeyResponse:
    request = keys_pb2.PutKeyRequest(key=key, secret=secret, former_secret_lifetime_s=former_secret_lifetime_s)
    return caller.leader(lambda channel: KeysServiceStub(channel).PutKey, request)


def find_key(caller: Caller, key_id: str) -> Key | None:
    response = caller.leader(lambda channel: KeysServiceStub(channel).GetKey, keys_pb2.GetKeyRequest(key_id=key_id))
    return response.key if response.HasField("key") else None


def existing_key(caller: Caller, key_id: str) -> Key:
    key = find_key(caller, key_id)
    if key is None:
        raise KibubuError(f"there is no key {key_id}; `kibubu api key list` shows them")
    return key


def all_keys(caller: Caller, business: str = "") -> Iterator[Key]:
    return all_items(caller, keys_pb2.ListKeysRequest(business=business), "keys")


def require_business(caller: Caller, business: str) -> None:
    if not business or next(all_keys(caller, business), None) is None:
        raise KibubuError(f"there is no business {business!r}; `kibubu api key list` shows them")


def account_text(account: KeyAccount) -> str:
    text = f"{account.kind}:{account.number} in {account.currency}"
    if account.HasField("approval_above_minor"):
        text += f" (needs approval above {money(account.currency, account.approval_above_minor)})"
    return text


def key_text(key: Key) -> str:
    daily = ", ".join(money(currency, minor) for currency, minor in sorted(key.daily_max_minor.items()))
    lines = {
        "business": key.business,
        "holder": key.holder,
        "accounts": ", ".join(map(account_text, key.accounts)) or "none any more",
        "rights": ", ".join(name for name, right in KEY_RIGHTS.items() if right in key.rights),
        "limits": f"{daily or 'any amount'} a day, {key.requests_per_s_max:,} requests a second at each edge",
        "repeats": next((name for name, value in KEY_REPEATS.items() if value == key.repeats), "retry"),
        "collects": "from customers and its own accounts" if key.collects_from_own_accounts else "only from customers",
        "version": f"{key.version}, by {key.author}",
    }
    head = f"key {key.key_id}{' is revoked' if key.withdrawn else ''}"
    return "\n".join([head, *(f"  {name:9} {value}" for name, value in lines.items())])


KIND, KEY = "refused_certificates", "all"
CERTIFICATE_NAME_FORM = re.compile(r"[a-z]+/[^/\s\"\\]{1,64}", re.ASCII)
_TRIES_MAX = 5  # Somebody else may change the document at the same time.


def revocation_cutoff(paths: TlsPaths) -> datetime.datetime:
    """Return the second after the current certificate's start of validity, or now if there is no certificate."""
    try:
        newest = x509.load_pem_x509_certificate(paths.cert.read_bytes()).not_valid_before_utc
    except FileNotFoundError:
        return datetime.datetime.now(datetime.UTC).replace(microsecond=0)
    return newest + datetime.timedelta(seconds=1)


def replace_certificate(paths: TlsPaths, role: str, name: str) -> datetime.datetime:
    """Issue a replacement certificate, and return the cut-off time that revokes the old one but not the new one."""
    earliest = revocation_cutoff(paths)
    renew(paths, role, name, earliest)
    return earliest


def revocations(caller: Caller) -> dict[str, datetime.datetime]:
    """Return each revoked ROLE/NAME with the time from which its certificates are valid again. Raises KibubuError."""
    refused = documents.content(documents.get_document(caller, KIND, KEY))
    return {uri.removeprefix(f"spiffe://{TRUST_DOMAIN}/"): since for uri, since in refused.items()}


def revoke_certificate(caller: Caller, name: str, since: datetime.datetime, author: str) -> str:
    """Revoke every certificate of `name` (ROLE/NAME) that became valid before `since`. Raises KibubuError."""
    for _ in range(_TRIES_MAX):
        found = documents.get_document(caller, KIND, KEY)
        refused = documents.content(found)
        uri = f"spiffe://{TRUST_DOMAIN}/{name}"
        refused[uri] = max(since, refused.get(uri, since))
        body = "".join(f'"{one}" = {time.isoformat()}\n' for one, time in refused.items())
        answer = documents.put_document(caller, KIND, KEY, body, author, found.version)
        if answer.status in COMMAND_DONE:
            return f"{name}: certificates that became valid before {refused[uri]:%Y-%m-%d %H:%M:%S} UTC are refused"
    raise KibubuError(
        f"{answer.status_name}: the list of revoked certificates kept changing, so nothing was revoked; try again"
    )


DEMO_BUSINESS = "mama-mboga"


def invite_user(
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
        _revoke_key(caller, former)
    key.key_id, key.holder = CONSOLE_KEY_PREFIX + secrets.token_hex(8), name
    expiry_ns = _expiry_ns(valid_days)
    user = ConsoleUser(BUSINESS, console_users.hash_of(token), key.business, key.key_id, is_demo, expiry_ns)
    console_users.add(path, layout.certificates, name, user, token)
    try:
        return put_key(caller, key, console_users.secret_of(console_users.own_key(path, name, token))).proposal_id
    except Exception:
        console_users.remove(path, name)
        raise


def remove_user(layout: Layout, caller: Caller, name: str) -> None:
    """Revoke a user's certificate and API key, then remove the user. Raises ConsoleUserError or KibubuError.

    The user is removed last, so that a failed command can be repeated.
    """
    person = console_users.read_people(layout.people_file).get(name)
    if person is None:
        raise ConsoleUserError(f"NAME: nobody is called {name!r}")
    since = revocation_cutoff(console_users.own_tls(layout.people_file, layout.certificates, name))
    revoke_certificate(caller, f"{person.role}/{name}", since, OPERATOR)
    _revoke_key(caller, person)
    console_users.remove(layout.people_file, name)


def _revoke_key(caller: Caller, person: ConsoleUser) -> None:
    if person.key_id and (key := find_key(caller, person.key_id)) is not None:
        key.withdrawn = True
        put_key(caller, key)


def seed_demo_users(layout: Layout, caller: Caller) -> None:
    """Create one demo login named after each role, once.

    The password is random, because the cluster may come into real use.
    """
    if layout.demo_password_file.exists():
        return
    password, taken = "-".join(secrets.token_hex(2) for _ in range(4)), console_users.read_people(layout.people_file)
    free = [role for role in CONSOLE_ROLES if role not in taken or taken[role].is_demo]
    for role in (role for role in free if role != BUSINESS):
        invite_user(layout, role, role, password, is_demo=True)
    write_secret(layout.demo_password_file, password.encode())
    if BUSINESS in free:
        till = KeyAccount(kind="till", number="123456", currency=layout.currency)
        key = Key(business=DEMO_BUSINESS, accounts=[till], rights=KEY_RIGHTS.values())
        invite_to_business(layout, caller, BUSINESS, password, key, is_demo=True)


def demo_logins(layout: Layout) -> tuple[list[str], str]:
    """Return the names of the demo logins and their shared password."""
    names = [name for name, person in console_users.read_people(layout.people_file).items() if person.is_demo]
    has_password = layout.demo_password_file.exists()
    return (names, layout.demo_password_file.read_text(encoding="utf-8")) if names and has_password else ([], "")
