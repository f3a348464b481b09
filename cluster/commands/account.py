"""Defines `kibubu account`, which opens accounts and manages tiers, freezes, PINs and SIM swaps."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import click

from cluster import output
from cluster.commands.imports import import_accounts
from cluster.commands.shared_options import AS, IN_CURRENCY, SECRET, SECRET_HELP, alias, caller_as
from cluster.confirmation import YES, confirm, confirm_at_terminal, will_ask
from cluster.errors import CommandError, refused
from cluster.output import fields_of, name_in
from kibubu_client.currencies import currency_of_ledger
from kibubu_shared.admin.layout import OPERATOR
from kibubu_shared.admin.money import money
from kibubu_shared.admin.vocabulary import COMMAND_DONE, COMMAND_WAITS, AccountKind

if TYPE_CHECKING:
    from kibubu.ledger.v1 import ledger_pb2

    from kibubu_shared.admin.calls import Caller
    from node.ledger.columns import AccountFlag


@click.command("open")
@click.argument("kind", type=click.Choice(["agent", "till", "paybill"]))
@click.argument("number")
@click.argument("name")
@click.option("--phone", default="", help="The phone number from which the owner dials the menu.")
@click.option(
    "--pin", type=SECRET, envvar="KIBUBU_PIN", prompt=True, hide_input=True,
    help=f"The owner's PIN. The command prompts for it unless KIBUBU_PIN is set. {SECRET_HELP}",
)  # fmt: skip
@IN_CURRENCY
@AS
def open_outlet(kind: str, number: str, name: str, phone: str, pin: str, currency: str, person: str) -> None:
    """Open an account for an agent, a till or a pay bill.

    NUMBER is the number that customers type to reach it.
    """
    from cluster.operations import accounts

    if not (number.isascii() and number.isdecimal()):
        raise click.BadParameter("must be digits, which customers can type", param_hint="NUMBER")
    with caller_as(person) as caller:
        result = accounts.open_outlet(caller, kind, number, name, phone, pin, currency)
    if result.status not in COMMAND_DONE:
        raise refused(result.status_name)
    output.result(
        f"Opened {name} ({kind}:{number}) at position {result.position}",
        status="ok", name=name, currency=currency, account_number=result.account_number, position=result.position,
    )  # fmt: skip


_AT = click.DateTime(["%Y-%m-%dT%H:%M:%S", "%Y-%m-%dT%H:%M", "%Y-%m-%d"])
_ACCOUNT = click.argument("account")


@click.group()
def account() -> None:
    """Register accounts, and manage their tiers, PINs and state."""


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
    from cluster.operations.accounts import find_account, handle_of, open_account

    with caller_as(OPERATOR) as caller:
        result = open_account(caller, handle_of(msisdn, currency).value, name, tier, currency)
        if result.status not in COMMAND_DONE:
            raise refused(result.status_name)
        if tier is None:
            given = find_account(caller, f"#{result.account_number}").usage.tier
            has = f"tier {given}" if given else "no limits"
            click.echo(f"Warning: no --tier was given, and the account has {has}. See `kibubu account tier`.", err=True)
    output.result(
        f"Registered {name} (#{result.account_number}) at position {result.position}",
        status="ok",
        name=name,
        currency=currency,
        account_number=result.account_number,
        position=result.position,
    )


@account.command()
@_ACCOUNT
@IN_CURRENCY
def registration(account: str, currency: str) -> None:
    """Show a customer's ID record and any pending PIN reset.

    The record names who verified the ID. The command also works for a phone that has not chosen its first PIN yet.
    """
    from cluster.operations.accounts import registration_of

    with caller_as(OPERATOR) as caller:
        output.result(registration_of(caller, account, currency))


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
    from kibubu.customers.v1 import customers_pb2, customers_pb2_grpc

    from cluster.operations import proposals
    from cluster.operations.accounts import find_account
    from kibubu_shared.admin.ids import new_id
    from kibubu_shared.admin.reports.books import party_fields

    identity = customers_pb2.Identity(id_kind=kind, id_number=number, birth_date=born)
    with caller_as(person) as caller:
        found = find_account(caller, account)
        answer = caller.leader(
            lambda channel: customers_pb2_grpc.CustomersServiceStub(channel).RecordId,
            customers_pb2.RecordIdRequest(request_id=new_id(), account_number=found.account_number, identity=identity),
        )
    if answer.status and not answer.proposal_id:
        raise refused(answer.status_name, "CustomerStatus")
    who = f"{found.name or account} (#{found.account_number})"
    output.result(status="ok", **party_fields(found))
    output.result(
        proposals.pending_report(who, answer.proposal_id) if answer.proposal_id else f"{who}: the ID is recorded"
    )


@account.command()
@_ACCOUNT
def show(account: str) -> None:
    """Show an account's state, tier and use of its limits.

    The time of the last SIM swap is shown too.
    """
    from cluster.operations.accounts import find_account
    from node.ledger.columns import AccountFlag

    with caller_as(OPERATOR) as caller:
        found = find_account(caller, account)
    currency = currency_of_ledger(found.ledger)
    flags = [flag.name.lower().replace("_", " ") for flag in AccountFlag if flag & found.flags and flag.name]
    output.result(**fields_of(found, "ledger", "kind", "flags"))
    output.result(currency=currency.letters, kind=name_in(AccountKind, found.kind), flags=flags)
    output.result(f"{found.name} (#{found.account_number}), {currency.letters}: {', '.join(flags) or 'no flags'}")
    output.result(f"  PIN         {'set' if found.pin_is_set else 'not set'}")
    if found.sim_swap_time_ns:
        output.result(
            f"  SIM swap    {datetime.fromtimestamp(found.sim_swap_time_ns // 10**9, UTC):%Y-%m-%d %H:%M:%S} UTC"
        )
    if not found.HasField("usage"):
        output.result("  tier        0, without limits")
        return
    used = found.usage
    amounts = [currency.plain(minor) for minor in _used(used)]
    output.result(f"  tier        {used.tier}, {used.tier_name}{', dormant' if used.is_dormant else ''}")
    output.result(f"  used        day {amounts[0]}, week {amounts[1]}, month {amounts[2]}")
    output.result(f"  left today  {'no limit' if used.left_today_minor < 0 else amounts[3]}")


def _used(used: ledger_pb2.Usage) -> tuple[int, int, int, int]:
    return used.day_minor, used.week_minor, used.month_minor, used.left_today_minor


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
    from node.ledger.columns import AccountFlag

    account = _confirmed(account, "This freezes {}: no money goes in or out until it is unfrozen.", yes=yes)
    _update_flags(account, "is frozen", add=AccountFlag.FROZEN)


@account.command()
@_ACCOUNT
def unfreeze(account: str) -> None:
    """Unfreeze an account."""
    from node.ledger.columns import AccountFlag

    _update_flags(account, "is unfrozen", remove=AccountFlag.FROZEN)


@account.command()
@_ACCOUNT
@YES
def close(account: str, *, yes: bool) -> None:
    """Close an empty account permanently."""
    from node.ledger.columns import AccountFlag

    account = _confirmed(account, "This closes {} permanently.", yes=yes)
    _update_flags(account, "is closed", add=AccountFlag.CLOSED)


@account.command("change-number")
@_ACCOUNT
@click.argument("msisdn")
@AS
def change_number(account: str, msisdn: str, person: str) -> None:
    """Propose a new phone number for a customer.

    Another person must approve. The customer keeps the PIN and all products, and the change counts as a SIM swap.
    """
    from kibubu.holdings.v1 import holdings_pb2, holdings_pb2_grpc

    from cluster.operations import proposals
    from cluster.operations.accounts import find_account
    from kibubu_shared.admin.ids import new_id

    with caller_as(person) as caller:
        found = find_account(caller, account)
        answer = caller.leader(
            lambda channel: holdings_pb2_grpc.HoldingsServiceStub(channel).ProposeNumberChange,
            holdings_pb2.ProposeNumberChangeRequest(
                request_id=new_id(), account_number=found.account_number, msisdn=msisdn
            ),
        )
    output.result(proposals.pending_report(f"{found.name or account} (#{found.account_number})", answer.proposal_id))


@account.command("free-number")
@_ACCOUNT
@YES
def free_number(account: str, *, yes: bool) -> None:
    """Detach a phone number from its account.

    Use this when the phone number of ACCOUNT has been given to somebody else. The number can then be registered again.
    """
    from cluster.operations.accounts import AccountNameError, find_account, handle_of

    with caller_as(OPERATOR) as caller:
        found = find_account(caller, account)
        named = "" if account.startswith("#") else handle_of(account, currency_of_ledger(found.ledger).letters).value
        numbers = [handle for handle in found.handles if handle.key == "msisdn" and named in ("", handle.value)]
        if len(numbers) != 1:
            raise AccountNameError(f"{account}: identify the account by the phone number that you want to detach")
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
    _update(account, done, set_sim_swap_time_ns=0 if never else int(moment.timestamp()) * 10**9)


def _confirmed(account: str, plan: str, person: str = OPERATOR, *, yes: bool) -> str:
    """Ask for confirmation at a terminal, and return the name by which to look up the account.

    After a prompt this is the account number, because the phone number may move to another account while the prompt
    waits.
    """
    from cluster.operations.accounts import find_account

    if not will_ask(yes=yes):
        return account
    with caller_as(person) as caller:
        found = find_account(caller, account)
    confirm(plan.format(_described(found)), yes=False)
    return f"#{found.account_number}"


def _described(found: ledger_pb2.Account) -> str:
    from kibubu_shared.admin.reports.books import party_text

    return (
        f"the account of {party_text(found)} ({money(currency_of_ledger(found.ledger).letters, found.balance_minor)})"
    )


def _update_flags(account: str, done: str, *, add: AccountFlag | int = 0, remove: AccountFlag | int = 0) -> None:
    from kibubu.ledger.v1 import ledger_pb2

    from cluster.operations.accounts import find_account
    from kibubu_client.errors import KibubuError
    from node.ledger.columns import AccountFlag

    with caller_as(OPERATOR) as caller:
        found = find_account(caller, account)
        try:
            _send(caller, found, account, done, change_flags=ledger_pb2.FlagChange(add=int(add), remove=int(remove)))
        except KibubuError as error:
            if "change: missing" not in str(error):
                raise
            # The leader runs an earlier release, which can only set all flags at once.
            settable = found.flags & ~int(AccountFlag.PIN_TEMPORARY)
            _send(caller, found, account, done, set_flags=(settable | int(add)) & ~int(remove))


def _update(account: str, done: str, person: str = OPERATOR, **change: Any) -> None:
    from cluster.operations.accounts import find_account

    with caller_as(person) as caller:
        _send(caller, find_account(caller, account), account, done, **change)


def _send(caller: Caller, found: ledger_pb2.Account, name: str, done: str, **change: Any) -> None:
    """Apply a change to an account and print the result. `done` describes the new state, such as "is frozen"."""
    from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

    from cluster.operations import proposals
    from kibubu_shared.admin.ids import new_id
    from kibubu_shared.admin.reports.books import party_fields

    update = ledger_pb2.AccountUpdate(request_id=new_id(), account_number=found.account_number, **change)
    answer = caller.leader(
        lambda channel: ledger_pb2_grpc.LedgerServiceStub(channel).UpdateAccounts,
        ledger_pb2.UpdateAccountsRequest(updates=[update]),
    )
    (result,) = answer.results
    output.result(**party_fields(found))
    if result.status == COMMAND_WAITS:
        output.result(proposals.pending_report(f"{found.name or name} (#{found.account_number})", result.proposal_id))
        return
    if result.status_name == "account_has_balance":
        raise CommandError(f"refused: {result.status_name}. {_why_not_closed(found, name)}", status=result.status_name)
    if result.status not in COMMAND_DONE:
        raise refused(result.status_name)
    output.result(
        f"{found.name or name} (#{found.account_number}) {done} (position {result.position})",
        status="ok",
        position=result.position,
    )


def _why_not_closed(found: ledger_pb2.Account, name: str) -> str:
    letters = currency_of_ledger(found.ledger).letters
    if pending_minor := found.debits_pending_minor + found.credits_pending_minor:
        reason = (
            f"it holds {money(letters, found.balance_minor)} and has pending payments of "
            f"{money(letters, pending_minor)}. Wait for those to end, then pay the balance out"
        )
    elif found.balance_minor < 0:
        reason = f"it still owes {money(letters, -found.balance_minor)}. Have that repaid first"
    elif found.balance_minor:
        reason = f"it still holds {money(letters, found.balance_minor)}. Pay the balance out first"
    else:
        reason = "it has savings or a debt, or its balance has just changed"
    return f"Cannot close {found.name or name} (#{found.account_number}): {reason}."


account.add_command(open_outlet)
account.add_command(import_accounts)
account.add_command(alias(unfreeze, "thaw"))
