"""Defines `kibubu console`, which manages the users and the records of the web console."""

from __future__ import annotations

from collections.abc import Sequence

import click

from cluster import output
from cluster.commands import console_records
from cluster.commands.shared_options import AS, IN_CURRENCY, caller_as, cluster_errors
from cluster.confirmation import YES, confirm_at_terminal
from cluster.environment import existing_layout
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.vocabulary import CONSOLE_ROLES, INVITATION_DAYS, RIGHT_NAMES


@click.group()
def console() -> None:
    """Manage the users and the records of the web console.

    Users are customer care, analysts, finance, operations, auditors, compliance officers and the staff of businesses.
    """


console.add_command(console_records.backup)
console.add_command(console_records.import_records)
console.add_command(console_records.lock)
console.add_command(console_records.confirm_users)
console.add_command(console_records.verify_audit_log, "verify-audit-log")


@console.command(short_help="Invite a user, or reset a user's login.")
@click.argument("name")
@click.option("--role", type=click.Choice(CONSOLE_ROLES), required=True, help="The user's role.")
@click.option("--business", default="", help="With --role business: the business's short name, such as mama-mboga.")
@click.option(
    "--account", "accounts", multiple=True, help="With --role business: an account, such as till:123456. Repeatable."
)
@click.option(
    "--right",
    "rights",
    multiple=True,
    type=click.Choice(RIGHT_NAMES),
    help="With --role business: a right. The default is all.",
)
@click.option(
    "--daily-max",
    "daily_limits",
    multiple=True,
    metavar="AMOUNT",
    help="With --role business: the user's daily limit, in --currency or as 5000/UGX. Repeatable.",
)
@click.option(
    "--valid-days",
    type=click.IntRange(1, 3_650),
    default=INVITATION_DAYS,
    show_default=True,
    help="How long the invitation can be used.",
)
@IN_CURRENCY
@AS
def invite(
    name: str,
    role: str,
    business: str,
    accounts: Sequence[str],
    rights: Sequence[str],
    daily_limits: Sequence[str],
    valid_days: int,
    currency: str,
    person: str,
) -> None:
    """Print an invitation code, with which NAME chooses a password and a second factor.

    The code is stored nowhere. Inviting an existing user again invalidates their password and second factor.
    """
    from kibubu.business.v1.keys_pb2 import Key

    from cluster.commands.api_keys import daily_limit, key_account
    from cluster.operations import api_keys, console_users, proposals
    from kibubu_shared.admin.access.console_users import BUSINESS, ConsoleUserError, new_token

    if (role == BUSINESS) != bool(business and accounts) or (role != BUSINESS and (business or accounts or rights)):
        raise click.UsageError("--business and --account go with --role business, which needs both")
    if daily_limits and role != BUSINESS:
        raise click.UsageError("--daily-max goes with --role business")
    token, proposal_id = new_token(), ""
    with cluster_errors(ConsoleUserError):
        layout = _layout()
        if role == BUSINESS:
            granted = [api_keys.RIGHTS[right] for right in {"read", *(rights or RIGHT_NAMES)}]
            key = Key(business=business, accounts=[key_account(one, currency) for one in accounts], rights=granted)
            key.daily_max_minor.update(daily_limit(one, currency) for one in daily_limits)
            with caller_as(person) as caller:
                proposal_id = console_users.invite_to_business(layout, caller, name, token, key, valid_days=valid_days)
        else:
            console_users.invite(layout, name, role, token, valid_days=valid_days)
    output.result(token, name=name, role=role, invitation=token)
    if proposal_id:
        output.result(proposals.pending_report(f"the key of {name}", proposal_id))


@console.command(short_help="Remove a user.")
@click.argument("name")
@AS
@YES
def remove(name: str, person: str, *, yes: bool) -> None:
    """End the logins of NAME and revoke their certificate."""
    from cluster.operations import console_users
    from kibubu_shared.admin.access.console_users import ConsoleUserError

    with caller_as(person, ConsoleUserError) as caller:
        layout = _layout()
        confirm_at_terminal(f"This ends the logins of {name} and revokes their certificate.", yes=yes)
        console_users.remove(layout, caller, name)
    output.result(f"{name} may no longer log in", name=name, removed=True)


@console.command("people")
def list_people() -> None:
    """List the users and their roles."""
    from kibubu_shared.admin.access.console_users import ConsoleUserError, read_people

    with cluster_errors(ConsoleUserError):
        found = sorted(read_people(existing_layout().people_file).items())
    rows = [{"name": name, "role": one.role, "business": one.business, "is_demo": one.is_demo} for name, one in found]
    lines = [f"{name:20} {one.role} {one.business}".strip() + " (demo)" * one.is_demo for name, one in found]
    output.result("\n".join(lines) or "nobody", people=rows)


def _layout() -> Layout:
    from cluster.host.plan_state import INSTALL_BUNDLES_HINT, require_plan_folder

    layout = existing_layout()
    require_plan_folder(layout)
    if not layout.is_local:
        click.echo(f"to apply this change to the console, {INSTALL_BUNDLES_HINT}", err=True)
    return layout
