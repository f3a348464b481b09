"""Defines `kibubu account`, which opens accounts and manages tiers, freezes, PINs and SIM swaps."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import click

from cluster import output
from cluster.commands.imports import import_accounts
from cluster.commands.lazy import accounts, books, calls, ledger_columns, ledger_pb2, proposals
from cluster.commands.shared_options import AS, IN_CURRENCY, SECRET, SECRET_HELP, alias, caller_as, pin_option, utc_ns
from cluster.confirmation import YES, confirm, confirm_at_terminal, will_ask
from cluster.errors import CommandError, refused
from cluster.output import fields_of, name_in
from kibubu_client.currencies import currency_of_ledger
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import OPERATOR
from kibubu_shared.admin.money import money
from kibubu_shared.admin.vocabulary import COMMAND_DONE, COMMAND_WAITS, AccountKind

_AT = click.DateTime(["%Y-%m-%dT%H:%M:%S", "%Y-%m-%dT%H:%M", "%Y-%m-%d"])
_ACCOUNT = click.argument("account")


@click.group(commands=[import_accounts])
def account() -> None:
    """Register accounts, and manage their tiers, PINs and state."""


@account.command("open")
@click.argument("kind", type=click.Choice(["agent", "till", "paybill"]))
@click.argument("number")
@click.argument("name")
@click.option("--phone", default="", help="The phone number from which the owner dials the menu.")
@pin_option("The owner's PIN. The command prompts for it unless KIBUBU_PIN is set.")
@IN_CURRENCY
@AS
def open_outlet(kind: str, number: str, name: str, phone: str, pin: str, currency: str, person: str) -> None:
    """Open an account for an agent, a till or a pay bill.

    NUMBER is the number that customers type to reach it.
    """
    if not (number.isascii() and number.isdecimal()):
        raise click.BadParameter("must be digits, which customers can type", param_hint="NUMBER")
    with caller_as(person) as caller:
        result = accounts.open_outlet(caller, kind, number, name, phone, pin, currency)
    if result.status not in COMMAND_DONE:
        raise refused(result.status_name)
    _print_opened(f"Opened {name} ({kind}:{number})", result, name, currency)


def _print_opened(done: str, result: ledger_pb2.CommandResult, name: str, currency: str) -> None:
    output.result(f"{done} at position {result.position}", status="ok", name=name, currency=currency)
    output.result(account_number=result.account_number, position=result.position)


@account.command()
@click.argument("msisdn")
@click.argument("name")
@click.option(
    "--tier",
    type=click.IntRange(0, 63),
    help="The KYC tier; 0 has no limits. The default is `default_tier` of the `customers` document, or else 0.",
)
@IN_CURRENCY
def register(msisdn: str, name: str, tier: int | None, currency: str) -> None:
    """Register an account for a phone number.

    MSISDN is the phone number, such as 254712000001. Give the account a PIN with `kibubu account reset-pin`.
    """
    with caller_as(OPERATOR) as caller:
        result = accounts.open_account(caller, accounts.handle_of(msisdn, currency).value, name, tier, currency)
        if result.status not in COMMAND_DONE:
            raise refused(result.status_name)
        if tier is None:
            given = accounts.find_account(caller, f"#{result.account_number}").usage.tier
            has = f"tier {given}" if given else "no limits"
            click.echo(f"Warning: no --tier was given, and the account has {has}. See `kibubu account tier`.", err=True)
    _print_opened(f"Registered {name} (#{result.account_number})", result, name, currency)


@account.command()
@_ACCOUNT
@IN_CURRENCY
def registration(account: str, currency: str) -> None:
    """Show a customer's ID record and any pending PIN reset.

    The record names who verified the ID. The command also works for a phone that has not chosen its first PIN yet.
    """
    with caller_as(OPERATOR) as caller:
        output.result(accounts.registration_of(caller, account, currency))


@account.command("record-id")
@_ACCOUNT
@click.option(
    "--number",
    type=SECRET,
    prompt="ID number",
    help=f"The document's number. The command prompts for it if it is omitted. {SECRET_HELP}",
)
@click.option("--born", required=True, help="The date of birth, such as 1990-12-31.")
@click.option(
    "--kind", default="", help="The kind of document, such as national_id or passport. The default is the usual kind."
)
@AS
def record_id(account: str, number: str, born: str, kind: str, person: str) -> None:
    """Record or correct a customer's identity document.

    This cancels a pending PIN reset. It does not change the KYC tier.
    """
    from kibubu.customers.v1 import customers_pb2

    identity = customers_pb2.Identity(id_kind=kind, id_number=number, birth_date=born)
    request = customers_pb2.RecordIdRequest(request_id=new_id(), identity=identity)
    with caller_as(person) as caller:
        found = accounts.find_account(caller, account)
        request.account_number = found.account_number
        answer = calls.ask_leader(caller, request)
    if answer.status and not answer.proposal_id:
        raise refused(answer.status_name, "CustomerStatus")
    who = _named(found, account)
    output.result(status="ok", **books.party_fields(found))
    output.result(
        proposals.pending_report(who, answer.proposal_id) if answer.proposal_id else f"{who}: the ID is recorded"
    )


@account.command()
@_ACCOUNT
def show(account: str) -> None:
    """Show an account's state, tier and use of its limits.

    The time of the last SIM swap is shown too.
    """
    with caller_as(OPERATOR) as caller:
        found = accounts.find_account(caller, account)
    currency = currency_of_ledger(found.ledger)
    names = [flag.name for flag in ledger_columns.AccountFlag if flag & found.flags]
    flags = [name.lower().replace("_", " ") for name in names if name]
    output.result(**fields_of(found, "ledger", "kind", "flags"))
    output.result(currency=currency.letters, kind=name_in(AccountKind, found.kind), flags=flags)
    output.result(f"{found.name} (#{found.account_number}), {currency.letters}: {', '.join(flags) or 'no flags'}")
    output.result(f"  PIN         {'set' if found.pin_is_set else 'not set'}")
    if found.sim_swap_time_ns:
        output.result(f"  SIM swap    {output.utc(found.sim_swap_time_ns)} UTC")
    if not found.HasField("usage"):
        output.result("  tier        0, without limits")
        return
    used = found.usage
    day, week, month = map(currency.plain, (used.day_minor, used.week_minor, used.month_minor))
    output.result(f"  tier        {used.tier}, {used.tier_name}{', dormant' if used.is_dormant else ''}")
    output.result(f"  used        day {day}, week {week}, month {month}")
    output.result(f"  left today  {'no limit' if used.left_today_minor < 0 else currency.plain(used.left_today_minor)}")


@account.command()
@_ACCOUNT
@click.argument("tier", type=click.IntRange(0, 63))
def tier(account: str, tier: int) -> None:
    """Change an account's KYC tier; tier 0 has no limits."""
    _update(account, f"has tier {tier}", set_tier=tier)


@account.command()
@_ACCOUNT
@YES
def freeze(account: str, *, yes: bool) -> None:
    """Freeze an account, so that no money goes in or out."""
    account = _confirmed(account, "This freezes {}: no money goes in or out until it is unfrozen.", yes=yes)
    _update_flags(account, "is frozen", add=ledger_columns.AccountFlag.FROZEN)


@account.command()
@_ACCOUNT
def unfreeze(account: str) -> None:
    """Unfreeze an account."""
    _update_flags(account, "is unfrozen", remove=ledger_columns.AccountFlag.FROZEN)


@account.command()
@_ACCOUNT
@YES
def close(account: str, *, yes: bool) -> None:
    """Close an empty account permanently."""
    account = _confirmed(account, "This closes {} permanently.", yes=yes)
    _update_flags(account, "is closed", add=ledger_columns.AccountFlag.CLOSED)


@account.command("change-number")
@_ACCOUNT
@click.argument("msisdn")
@AS
def change_number(account: str, msisdn: str, person: str) -> None:
    """Propose a new phone number for a customer.

    Another person must approve. The customer keeps the PIN and all products, and the change counts as a SIM swap.
    """
    from kibubu.holdings.v1 import holdings_pb2

    request = holdings_pb2.ProposeNumberChangeRequest(request_id=new_id(), msisdn=msisdn)
    with caller_as(person) as caller:
        found = accounts.find_account(caller, account)
        request.account_number = found.account_number
        answer = calls.ask_leader(caller, request)
    output.result(proposals.pending_report(_named(found, account), answer.proposal_id))


@account.command("free-number")
@_ACCOUNT
@YES
def free_number(account: str, *, yes: bool) -> None:
    """Detach a phone number from its account.

    Use this when the phone number of ACCOUNT has been given to somebody else. The number can then be registered again.
    """
    with caller_as(OPERATOR) as caller:
        found = accounts.find_account(caller, account)
        letters = currency_of_ledger(found.ledger).letters
        named = "" if account.startswith("#") else accounts.handle_of(account, letters).value
        numbers = [handle for handle in found.handles if handle.key == "msisdn" and named in ("", handle.value)]
        if len(numbers) != 1:
            raise accounts.AccountNameError(
                f"{account}: identify the account by the phone number that you want to detach"
            )
        confirm_at_terminal(lambda: f"This detaches {numbers[0].value} from {_described(found)}.", yes=yes)
        _send(caller, found, account, f"no longer has the number {numbers[0].value}", remove_handle=numbers[0])


@account.command()
@_ACCOUNT
@YES
def block(account: str, *, yes: bool) -> None:
    """Block outgoing payments until the PIN is reset.

    This is the same block that the account's owner can set from any phone.
    """
    account = _confirmed(account, "This blocks {}: no money goes out until its PIN is reset.", yes=yes)
    _update(account, "is blocked until its PIN is reset", block=True)


@account.command("reset-pin")
@_ACCOUNT
@click.password_option(
    "--pin", type=SECRET, envvar="KIBUBU_PIN", prompt="Temporary PIN",
    help=f"The temporary PIN. The command prompts for it unless KIBUBU_PIN is set. {SECRET_HELP}",
)  # fmt: skip
@AS
@YES
def reset_pin(account: str, pin: str, person: str, *, yes: bool) -> None:
    """Set a temporary PIN.

    The customer can use it only to choose a new PIN. This also unlocks the account and reactivates it if it is dormant.
    """
    account = _confirmed(account, "This gives control of {} to whoever has its phone and this PIN.", person, yes=yes)
    _update(account, "has a temporary PIN", person, reset_pin=pin)


@account.command("sim-swap", short_help="Record a SIM swap.")
@_ACCOUNT
@click.option("--at", "at", type=_AT, help="The time of the swap (UTC). The default is now.")
@click.option("--never", is_flag=True, help="Clear the recorded SIM swap.")
def sim_swap(account: str, at: datetime | None, *, never: bool) -> None:
    """Record that the number's SIM was replaced. Large payments are then refused for a while."""
    moment = at.replace(tzinfo=UTC) if at else datetime.now(UTC)
    done = "has no recorded SIM swap" if never else f"has a SIM swap recorded for {moment:%Y-%m-%d %H:%M:%S} UTC"
    _update(account, done, set_sim_swap_time_ns=0 if never else utc_ns(moment))


def _confirmed(account: str, plan: str, person: str = OPERATOR, *, yes: bool) -> str:
    """Ask for confirmation at a terminal, and return the name by which to look up the account.

    After a prompt this is the account number, because the phone number may move to another account while the prompt
    waits.
    """
    if not will_ask(yes=yes):
        return account
    with caller_as(person) as caller:
        found = accounts.find_account(caller, account)
    confirm(plan.format(_described(found)), yes=False)
    return f"#{found.account_number}"


def _named(found: ledger_pb2.Account, name: str) -> str:
    return f"{found.name or name} (#{found.account_number})"


def _described(found: ledger_pb2.Account) -> str:
    balance = money(currency_of_ledger(found.ledger).letters, found.balance_minor)
    return f"the account of {books.party_text(found)} ({balance})"


def _update_flags(account: str, done: str, *, add: int = 0, remove: int = 0) -> None:
    with caller_as(OPERATOR) as caller:
        found = accounts.find_account(caller, account)
        try:
            _send(caller, found, account, done, change_flags=ledger_pb2.FlagChange(add=int(add), remove=int(remove)))
        except KibubuError as error:
            if "change: missing" not in str(error):
                raise
            # The leader runs an earlier release, which can only set all flags at once.
            settable = found.flags & ~int(ledger_columns.AccountFlag.PIN_TEMPORARY)
            _send(caller, found, account, done, set_flags=(settable | int(add)) & ~int(remove))


def _update(account: str, done: str, person: str = OPERATOR, **change: Any) -> None:
    with caller_as(person) as caller:
        _send(caller, accounts.find_account(caller, account), account, done, **change)


def _send(caller: calls.Caller, found: ledger_pb2.Account, name: str, done: str, **change: Any) -> None:
    """Apply a change to an account and print the result. `done` describes the new state, such as "is frozen"."""
    update = ledger_pb2.AccountUpdate(request_id=new_id(), account_number=found.account_number, **change)
    (result,) = calls.ask_leader(caller, ledger_pb2.UpdateAccountsRequest(updates=[update])).results
    output.result(**books.party_fields(found))
    if result.status == COMMAND_WAITS:
        output.result(proposals.pending_report(_named(found, name), result.proposal_id))
        return
    if result.status_name == "account_has_balance":
        raise CommandError(f"refused: {result.status_name}. {_why_not_closed(found, name)}", status=result.status_name)
    if result.status not in COMMAND_DONE:
        raise refused(result.status_name)
    output.result(f"{_named(found, name)} {done} (position {result.position})", status="ok", position=result.position)


def _why_not_closed(found: ledger_pb2.Account, name: str) -> str:
    letters = currency_of_ledger(found.ledger).letters
    if pending_minor := found.debits_pending_minor + found.credits_pending_minor:
        holds, pending = money(letters, found.balance_minor), money(letters, pending_minor)
        reason = f"it holds {holds} and has pending payments of {pending}"
        reason += ". Wait for those to end, then pay the balance out"
    elif found.balance_minor < 0:
        reason = f"it still owes {money(letters, -found.balance_minor)}. Have that repaid first"
    elif found.balance_minor:
        reason = f"it still holds {money(letters, found.balance_minor)}. Pay the balance out first"
    else:
        reason = "it has savings or a debt, or its balance has just changed"
    return f"Cannot close {_named(found, name)}: {reason}."


account.add_command(alias(unfreeze, "thaw"))
