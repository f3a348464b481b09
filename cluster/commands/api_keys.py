"""Defines `kibubu api key`, `account` and `validation`, which control access to the HTTP APIs."""

from __future__ import annotations

import uuid
from collections.abc import Sequence
from typing import Any

import click

from cluster import output
from cluster.commands.lazy import calls, credentials, keys_pb2, proposals
from cluster.commands.shared_options import AS, IN_CURRENCY, Decorator, alias, caller_as, combined, number_option
from cluster.confirmation import YES, confirm_at_terminal
from cluster.output import fields_of
from kibubu_client.currencies import CURRENCIES
from kibubu_client.errors import UnknownOutcomeError
from kibubu_shared.admin.layout import OPERATOR
from kibubu_shared.admin.money import AmountError, parse_amount_minor
from kibubu_shared.admin.vocabulary import RIGHT_NAMES

_KEY_ID = click.argument("key_id")


def _terms(*, are_required: bool) -> Decorator:
    return combined(
        click.option("--holder", required=are_required, help="The person who is responsible for the key."),
        click.option(
            "--account", "accounts", multiple=True, required=are_required,
            help="An account that the key may use, such as till:123456, paybill:888880, agent:20001 or "
            "till:123456/UGX. Repeat the option for each account.",
        ),
        click.option(
            "--right", "rights", multiple=True, required=are_required, type=click.Choice(RIGHT_NAMES),
            help="A right that the key has. Repeat the option for each right.",
        ),
        click.option("--daily-max", metavar="AMOUNT|none", help="The key's daily limit, in --currency."),
        click.option(
            "--rate", type=click.IntRange(1, 1_000_000),
            help="The rate limit, in requests per second at each edge; a new key has 100.",
        ),
        click.option(
            "--repeats", type=click.Choice(("refuse", "pay", "retry")),
            help="How a duplicate payment without an idempotency key is treated; a new key has refuse.",
        ),
        click.option(
            "--collect-from-own-accounts", type=click.Choice(("allow", "refuse")),
            help="Whether a merchant payment to the business may debit its own short codes; a new key has refuse.",
        ),
        IN_CURRENCY,
        AS,
    )  # fmt: skip


@click.group("key")
def keys() -> None:
    """Manage businesses' API keys.

    A key is an ID and a secret, used for OAuth 2.0, Basic authentication or the X-API-Key header.
    """


@keys.command()
@click.argument("business")
@_terms(are_required=True)
def create(business: str, person: str, **terms: Any) -> None:
    """Create an API key for a business.

    BUSINESS is a short name, such as mama-mboga. The key's secret is shown only once.
    """
    key = keys_pb2.Key(key_id=str(uuid.uuid4()), business=business)
    with caller_as(person) as caller:
        _set_terms(key, **terms)
        _put_with_new_secret(caller, key)
    if "pay-out" in terms["rights"] and terms["daily_max"] is None:
        click.echo("Warning: no --daily-max was given, so this key can pay out without a limit.", err=True)


@keys.command("list")
@click.argument("business", default="")
@click.option("--withdrawn", is_flag=True, help="Also list revoked keys.")
def list_keys(business: str, *, withdrawn: bool) -> None:
    """List the API keys of all businesses, or of one."""
    with caller_as(OPERATOR) as caller:
        found = [key for key in credentials.all_keys(caller, business) if withdrawn or not key.withdrawn]
    found.sort(key=lambda key: (key.business, key.holder))
    output.result("\n".join(map(credentials.key_text, found)) or "no keys", keys=found)


@keys.command()
@_KEY_ID
@_terms(are_required=False)
def change(key_id: str, person: str, **terms: Any) -> None:
    """Change an API key's accounts or rights.

    Each option that you give replaces that setting as a whole: one --account replaces all accounts. Other settings
    stay.
    """
    with caller_as(person) as caller:
        key = _key_in_use(caller, key_id)
        _set_terms(key, **terms)
        _report(key_id, credentials.put_key(caller, key))


@keys.command()
@_KEY_ID
@number_option(
    "--overlap-hours",
    within=(0, 720),
    default=24,
    help="Keep the old secret valid for this many hours. Use 0 if it has leaked.",
)
@AS
@YES
def rotate(key_id: str, overlap_hours: int, person: str, *, yes: bool) -> None:
    """Replace an API key's secret."""
    with caller_as(person) as caller:
        key = _key_in_use(caller, key_id)
        plan = f"In {overlap_hours} h, this invalidates the current secret of {credentials.key_text(key)}"
        confirm_at_terminal(plan, yes=yes)
        _put_with_new_secret(caller, key, overlap_hours * 3_600)
    when = f"{overlap_hours} h after" if overlap_hours else "when"
    text = f"the old secret and its tokens expire {when} the new one takes effect"
    output.result(text, overlap_s=overlap_hours * 3_600)


@keys.command(short_help="Revoke an API key.")
@_KEY_ID
@AS
@YES
def revoke(key_id: str, person: str, *, yes: bool) -> None:
    """Revoke an API key and its tokens, immediately and permanently. This never needs a second approver."""
    with caller_as(person) as caller:
        key = credentials.existing_key(caller, key_id)
        confirm_at_terminal(f"This immediately and permanently revokes {credentials.key_text(key)}", yes=yes)
        key.withdrawn = True
        _report(key_id, credentials.put_key(caller, key))


@click.command("account")
@click.argument("name")
@click.option(
    "--approval-above",
    metavar="AMOUNT|none",
    required=True,
    help="Outgoing payments above this amount need an approval; 0 means all of them.",
)
@click.option(
    "--business", default="", help="Assign the account to this business. The former business's keys lose access."
)
@IN_CURRENCY
@AS
@YES
def business_account(name: str, approval_above: str, business: str, currency: str, person: str, *, yes: bool) -> None:
    """Set which payments of an account need an approval.

    NAME is a till, paybill or agent, as till:123456. The business's second approver decides these payments."""
    with caller_as(person) as caller:
        account = key_account(name, currency)
        if (minor := _limit_minor(approval_above, account.currency, "--approval-above")) is not None:
            account.approval_above_minor = minor
        if business:
            plan = f"This assigns {name} to {business}; the keys of any other business lose access to it."
            confirm_at_terminal(plan, yes=yes)
        response = calls.ask_leader(caller, keys_pb2.PutBusinessAccountRequest(account=account, business=business))
    output.result(status="ok", business=response.business, account=account)
    text = f"{response.business}: {credentials.account_text(account)}"
    output.result(proposals.pending_report(text, response.proposal_id) if response.proposal_id else text)


@click.command()
@click.argument("name")
@click.argument("state", type=click.Choice(("on", "off")))
@IN_CURRENCY
@AS
def validation(name: str, state: str, currency: str, person: str) -> None:
    """Switch payment validation on or off for a till or paybill.

    NAME is the account, such as paybill:888880. While validation is on, Kibubu calls the business's registered
    validation URL before each incoming payment.
    """
    with caller_as(person) as caller:
        account = key_account(name, currency)
        request = keys_pb2.SetValidationRequest(account=account, is_on=state == "on")
        business = calls.ask_leader(caller, request).business
    text = f"{business}: validation is {state} for {credentials.account_text(account)}"
    output.result(text, status="ok", business=business, account=account, is_validation_on=state == "on")


def _set_terms(
    key: keys_pb2.Key, *, holder: str | None, accounts: Sequence[str], rights: Sequence[str], daily_max: str | None,
    rate: int | None, repeats: str | None, collect_from_own_accounts: str | None, currency: str,
) -> None:  # fmt: skip
    key.holder = key.holder if holder is None else holder
    key.requests_per_s_max = rate or key.requests_per_s_max
    if repeats:
        key.repeats = credentials.KEY_REPEATS[repeats]
    if collect_from_own_accounts:
        key.collects_from_own_accounts = collect_from_own_accounts == "allow"
    if accounts:
        del key.accounts[:]
        key.accounts.extend([key_account(name, currency) for name in accounts])
    if rights:
        key.rights[:] = [credentials.KEY_RIGHTS[name] for name in rights]
    if daily_max is None:
        return
    if (minor := _limit_minor(daily_max, currency, "--daily-max")) is None:
        key.daily_max_minor.pop(currency, None)
    elif any(account.currency == currency for account in key.accounts):
        key.daily_max_minor[currency] = minor
    else:
        raise click.BadParameter(
            f"the key has no account in {currency}; choose the currency with --currency", param_hint="--daily-max"
        )


def key_account(name: str, currency: str) -> keys_pb2.KeyAccount:
    handle, _, own_currency = name.partition("/")
    kind, _, number = handle.partition(":")
    currency = own_currency.upper() or currency
    if not number or currency not in CURRENCIES:
        raise click.UsageError(f"{name}: write an account as till:123456, or with its currency as till:123456/UGX")
    return keys_pb2.KeyAccount(kind=kind.strip().lower(), number=number.strip(), currency=currency)


def daily_limit(text: str, currency: str) -> tuple[str, int]:
    """Return the currency and the amount of a limit such as 5000 or 5000/UGX."""
    amount, _, own_currency = text.partition("/")
    currency = own_currency.upper() or currency
    if currency not in CURRENCIES or (minor := _limit_minor(amount, currency, "--daily-max")) is None:
        raise click.BadParameter("write an amount as 5000, or with its currency as 5000/UGX", param_hint="--daily-max")
    return currency, minor


def _limit_minor(text: str, currency: str, option: str) -> int | None:
    if text == "none":
        return None
    try:
        return parse_amount_minor(text, CURRENCIES[currency], may_be_zero=True)
    except AmountError as error:
        raise click.BadParameter(str(error), param_hint=option) from error


def _key_in_use(caller: calls.Caller, key_id: str) -> keys_pb2.Key:
    key = credentials.existing_key(caller, key_id)
    if key.withdrawn:
        raise click.ClickException(
            f"key {key_id} is revoked and cannot be used again; create another with `kibubu api key create`"
        )
    return key


def _put_with_new_secret(caller: calls.Caller, key: keys_pb2.Key, former_secret_lifetime_s: int = 0) -> None:
    secret = credentials.new_secret()
    try:
        _report(key.key_id, credentials.put_key(caller, key, secret, former_secret_lifetime_s))
    except UnknownOutcomeError:
        text = f"if `kibubu api key list` shows version {key.version + 1} of {key.key_id}, its secret is {secret}"
        output.result(text, key_id=key.key_id, version=key.version + 1, secret=secret)
        raise
    output.result(f"  secret    {secret}   (shown only now)", secret=secret)


def _report(key_id: str, response: keys_pb2.PutKeyResponse) -> None:
    if response.proposal_id:
        output.result(proposals.pending_report(f"key {key_id}", response.proposal_id), key_id=key_id)
    else:
        output.result(credentials.key_text(response.key), status="ok", **fields_of(response.key))


keys.add_command(alias(revoke, "withdraw"))
