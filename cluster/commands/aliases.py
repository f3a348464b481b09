"""Keeps a renamed command working under the name that earlier releases gave it."""

from __future__ import annotations

import copy

import click


def alias(command: click.Command, old_name: str) -> click.Command:
    """Return a hidden copy of the command under its old name, and mention that name in the command's help."""
    duplicate = copy.copy(command)
    duplicate.name, duplicate.hidden = old_name, True
    duplicate.params = list(command.params)  # The root adds the common options to each command.
    command.epilog = f"The earlier name `{old_name}` also works."
    return duplicate
