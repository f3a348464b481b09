"""Defines `kibubu api`, the commands for businesses that use the HTTP APIs."""

from __future__ import annotations

import click

from cluster.commands.api_approvals import approval
from cluster.commands.api_callbacks import callback
from cluster.commands.api_consents import consent
from cluster.commands.api_keys import business_account, keys, validation
from cluster.commands.api_listen import listen


@click.group()
def api() -> None:
    """Manage businesses' API keys, approvals and callbacks."""


api.add_command(approval)
api.add_command(callback)
api.add_command(consent)
api.add_command(keys)
api.add_command(listen)
api.add_command(business_account)
api.add_command(validation)
