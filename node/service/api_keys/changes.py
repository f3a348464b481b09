"""Validates changes to API keys and business accounts, and detects the changes that grant more access.

When a key takes effect, claims reserve its secret for that key, and its accounts for its business.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from operator import attrgetter

from kibubu.business.v1.keys_pb2 import Key, KeyAccount, PutBusinessAccountRequest, PutKeyRequest, Repeats, Right
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from kibubu_client.currencies import CURRENCIES
from kibubu_client.operator import CURRENCY_RULE
from node.payments.kinds import BUSINESS_KEYS
from node.service import sources
from node.service.api_keys import keys
from node.service.api_keys.keys import (
    API_KEY,
    BUSINESS_ACCOUNT,
    SECRET_OWNER,
    ApiKey,
    BoundAccount,
    BusinessAccount,
    SecretOwner,
    StoredKey,
    hash_of,
)
from node.service.rpc.admission import Admission
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import LedgerStore

_SPENDING = frozenset(map(Right.Name, (Right.RIGHT_COLLECT, Right.RIGHT_PAY_OUT, Right.RIGHT_REVERSE)))
_NAME_AND_VERSION = attrgetter("kind", "key", "replaces_version")
_NEW_KEY = StoredKey("", "", (), (), {}, 0, "", repeats="REPEATS_REFUSE", collects_from_own_accounts=False)


def key_after(store: LedgerStore, request: PutKeyRequest, before: StoredKey | None, author: str) -> StoredKey:
    """Return the key as it will be after the request. Raise InvalidRequestError if the request is invalid."""
    key = request.key
    if before is not None and key.withdrawn:
        return replace(before, withdrawn=True)
    _check_form(key)
    if before is not None and before.withdrawn:
        raise InvalidRequestError("key_id: this key has been revoked permanently; create a new key")
    if before is not None and before.business != key.business:
        raise InvalidRequestError(
            f"business: this key belongs to {before.business} and cannot be moved to another business"
        )
    after = replace(
        before or _NEW_KEY,
        business=key.business,
        holder=key.holder.strip(),
        accounts=tuple(dict.fromkeys(bound_account(store, account) for account in key.accounts)),
        rights=tuple(Right.Name(right) for right in sorted(set(key.rights))),
        daily_max_minor=dict(key.daily_max_minor),
        requests_per_s_max=key.requests_per_s_max or keys.REQUESTS_PER_S_DEFAULT,
        withdrawn=key.withdrawn,
    )
    if key.repeats:
        after = replace(after, repeats=Repeats.Name(key.repeats))
    if key.HasField("collects_from_own_accounts"):
        after = replace(after, collects_from_own_accounts=key.collects_from_own_accounts)
    return _with_secret(after, request, author) if request.secret or before is None else after


def _check_form(key: Key) -> None:
    if not keys.KEY_ID_FORM.fullmatch(key.key_id):
        raise InvalidRequestError("key_id: must be 8 to 64 letters, digits, _ and -")
    _check_business(key.business)
    if not (key.holder.isprintable() and 0 < len(key.holder.strip().encode()) <= keys.HOLDER_BYTES_MAX):
        raise InvalidRequestError(f"holder: must be a person's name of 1 to {keys.HOLDER_BYTES_MAX} bytes")
    if not 0 < len(key.accounts) <= keys.KEY_ACCOUNTS_MAX:
        raise InvalidRequestError(f"accounts: must list 1 to {keys.KEY_ACCOUNTS_MAX} accounts, not {len(key.accounts)}")
    if not key.rights or not set(key.rights) <= set(Right.values()[1:]):
        raise InvalidRequestError(f"rights: must be at least one of {', '.join(Right.keys()[1:])}")
    if key.repeats not in Repeats.values():
        raise InvalidRequestError(f"repeats: must be one of {', '.join(Repeats.keys()[1:])}")
    if key.requests_per_s_max > keys.REQUESTS_PER_S_MAX:
        raise InvalidRequestError(f"requests_per_s_max: must be at most {keys.REQUESTS_PER_S_MAX}")
    if any(currency not in CURRENCIES or minor < 0 for currency, minor in key.daily_max_minor.items()):
        raise InvalidRequestError("daily_max_minor: must map known currencies to amounts of 0 or more")


def _with_secret(key: StoredKey, request: PutKeyRequest, author: str) -> StoredKey:
    secret_hash, lifetime_s = hash_of(request.secret), request.former_secret_lifetime_s
    if not keys.SECRET_FORM.fullmatch(request.secret):
        raise InvalidRequestError("secret: must be 16 to 128 visible ASCII characters")
    if lifetime_s > keys.FORMER_SECRET_LIFETIME_S_MAX:
        raise InvalidRequestError(f"former_secret_lifetime_s: must be at most {keys.FORMER_SECRET_LIFETIME_S_MAX}")
    if secret_hash == key.secret_hash:
        return key
    return replace(
        key, secret_hash=secret_hash, secret_version=request.key.version + 1,
        former_secret_hash=key.secret_hash if lifetime_s else "", former_secret_lifetime_s=lifetime_s,
        secret_makers=tuple(dict.fromkeys((*key.secret_makers, author))),
    )  # fmt: skip


def account_after(
    account: BoundAccount, request: PutBusinessAccountRequest, before: BusinessAccount | None
) -> BusinessAccount:
    """Return the business account as it will be after the request. Raise InvalidRequestError if it is invalid."""
    business = request.business or (before.business if before is not None else "")
    if not business:
        raise InvalidRequestError(
            f"business: is required, because {account.kind} {account.number} does not belong to a business yet"
        )
    _check_business(business)
    if request.account.approval_above_minor < 0:
        raise InvalidRequestError("approval_above_minor: must be 0 or more")
    is_limited = request.account.HasField("approval_above_minor")
    has_validation = before.has_validation if before is not None and before.business == business else False
    return BusinessAccount(
        account, business, request.account.approval_above_minor if is_limited else None, has_validation, is_limited
    )


def _check_business(name: str) -> None:
    if not keys.BUSINESS_FORM.fullmatch(name):
        raise InvalidRequestError("business: must be 2 to 32 lowercase letters, digits and hyphens, such as mama-mboga")


def bound_account(store: LedgerStore, account: KeyAccount) -> BoundAccount:
    """Look up an account by kind, number and currency. Raise InvalidRequestError if there is no such account."""
    kind, number, currency = account.kind, account.number[:65], account.currency
    if kind not in BUSINESS_KEYS:
        raise InvalidRequestError(f"account: must be one of {', '.join(BUSINESS_KEYS)}, not {kind[:40]!r}")
    if currency not in CURRENCIES:
        raise InvalidRequestError(f"currency: must be {CURRENCY_RULE}, not {currency[:40]!r}")
    account_number = store.account_by_handle(CURRENCIES[currency].number, kind, number)
    if not account_number:
        raise InvalidRequestError(f"account: there is no {kind} {number} in {currency}")
    return BoundAccount(kind, number, currency, account_number)


def widens_key(before: StoredKey | None, after: StoredKey) -> bool:
    """Return whether the change creates a key or grants more access than the key had.

    A new secret counts, because the operator who sets it knows it. A new holder counts too, because the new holder
    could approve what the previous holder requested.
    """
    return (
        before is None
        or (after.secret_hash, after.holder) != (before.secret_hash, before.holder)
        or not set(after.accounts) <= set(before.accounts)
        or not set(after.rights) <= set(before.rights)
        or after.collects_from_own_accounts > before.collects_from_own_accounts
        or (after.repeats == "REPEATS_PAY" and before.repeats != after.repeats)
        or any(_is_raised(minor, after.daily_max_minor.get(name)) for name, minor in before.daily_max_minor.items())
    )


def is_within(key: StoredKey, own: ApiKey) -> bool:
    """Return whether `key` has only accounts and rights that `own` has, and no higher daily spending limit."""
    spends = not _SPENDING.isdisjoint(key.rights)
    limited = {one.currency for one in key.accounts if spends and one.currency in own.daily_max_minor}
    return (
        key.business == own.business
        and {one.account_number for one in key.accounts} <= {one.account_number for one in own.accounts}
        and set(key.rights) <= set(map(Right.Name, own.rights))
        and not any(_is_raised(own.daily_max_minor[one], key.daily_max_minor.get(one)) for one in limited)
    )


def check_power(own: ApiKey, key: StoredKey) -> None:
    """Raise InvalidRequestError unless the holder of the key `own` may manage `key`."""
    if Right.RIGHT_APPROVE not in own.rights:
        raise InvalidRequestError("credential: changing API keys requires a key with the right to approve")
    if not is_within(key, own):
        raise InvalidRequestError(
            "key: must belong to the caller's business, and must not exceed the accounts, rights and daily "
            "limits of the caller's key"
        )


def widens_account(before: BusinessAccount | None, after: BusinessAccount) -> bool:
    return before is not None and (
        after.business != before.business or _is_raised(before.approval_above_minor, after.approval_above_minor)
    )


def _is_raised(before_minor: int | None, after_minor: int | None) -> bool:
    """Return whether a limit has been raised or removed. None means unlimited."""
    return before_minor is not None and (after_minor is None or after_minor > before_minor)


def claims_for(store: LedgerStore, key_id: str, key: StoredKey, author: str) -> Iterator[raft_pb2.Command]:
    """Yield the missing claims. Raises InvalidRequestError if the secret or an account is already taken."""
    owner = SECRET_OWNER.read(store, key.secret_hash)
    if owner is None:
        yield SECRET_OWNER.put(key.secret_hash, SecretOwner(key_id), author=author, replaces_version=0)
    elif owner.key_id != key_id:
        raise InvalidRequestError("secret: must not have been used for any other key")
    # A key may name one account by several numbers, and the claim keeps the first.
    for number, account in {one.account_number: one for one in reversed(key.accounts)}.items():
        owned = BUSINESS_ACCOUNT.read(store, number)
        if owned is None:
            owned = BusinessAccount(account, key.business, has_validation=False)
            yield BUSINESS_ACCOUNT.put(number, owned, author=author, replaces_version=0)
        elif owned.business != key.business:
            raise InvalidRequestError(f"account: {account.kind} {account.number} belongs to {owned.business}")


def claims_on_approval(store: LedgerStore, proposed: raft_pb2.Proposed) -> Iterator[raft_pb2.Command]:
    """Yield the claims of a proposed key, unless the key has changed since, so that the ledger will refuse it."""
    for command in proposed.commands:
        put, key = command.put_document, API_KEY.written_by(command)
        if key is not None and put.replaces_version == API_KEY.version(store, put.key):
            yield from map(with_new_id, claims_for(store, put.key, key, put.author))


async def wait_for_rivals(admission: Admission, claims: Iterable[raft_pb2.Command]) -> None:
    """Wait until no other claim to the same secret or account is in flight. The claims may then be out of date."""
    if names := {(one.put_document.kind, one.put_document.key, 0) for one in claims}:
        await admission.wait_for_commands(lambda one: _NAME_AND_VERSION(one.put_document) in names)


def with_new_id(command: raft_pb2.Command) -> raft_pb2.Command:
    """Give a member of an atomic group a random request ID. A refused group permanently uses up a derived one."""
    command.request_id = sources.random_bytes(16)
    return command
