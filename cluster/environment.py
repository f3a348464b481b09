"""Finds the cluster that a command works on, from the environment variables and the default home folder."""

from __future__ import annotations

import functools
import os
import sys
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from cluster.home import IN_PROGRAM, MOVED_FROM, PROGRAM_FOLDER, is_checkout, users_folder
from kibubu_client.operator import current_operator
from kibubu_shared.admin.layout import (
    CLUSTER_VARIABLE,
    HOME_VARIABLE,
    PORT_BASE_DEFAULT,
    PORT_BASE_VARIABLE,
    PORTS_PER_CLUSTER,
    Layout,
    LayoutError,
    needs_local_processes,
)


def layout_from_environment(environment: Mapping[str, str] = os.environ) -> Layout:
    """Return the local cluster's layout. Raises LayoutError if KIBUBU_CLUSTER names another cluster."""
    if environment.get(CLUSTER_VARIABLE):
        raise needs_local_processes()
    home = Path(environment.get(HOME_VARIABLE) or default_home(environment)).expanduser().absolute()
    raw = environment.get(PORT_BASE_VARIABLE) or str(PORT_BASE_DEFAULT)
    if not (raw.isascii() and raw.isdecimal() and 1_024 <= int(raw) <= 65_535 - PORTS_PER_CLUSTER):
        raise LayoutError(f"{PORT_BASE_VARIABLE}: must be 1024..{65_535 - PORTS_PER_CLUSTER}, is {raw!r}")
    layout = Layout(home=home, port_base=int(raw), callback_hosts=())
    _apply_operator(layout.config_file(layout.node_ids[0]))
    return replace(layout, currency=current_operator().currency)


def _apply_operator(node_file: Path) -> None:
    """Make the command serve the same operator as the local cluster's nodes."""
    if not os.access(node_file, os.R_OK) or b"[operator]" not in node_file.read_bytes():
        return  # without the time that the imports below take
    from kibubu_shared.process.config import ConfigError
    from kibubu_shared.process.settings import apply_operator_in

    try:
        apply_operator_in(node_file)
    except ConfigError as error:
        raise LayoutError(str(error)) from error


def existing_layout() -> Layout:
    """Return the layout of the cluster in KIBUBU_CLUSTER, or else of the local one.

    Raises LayoutError if it is missing.
    """
    if file := os.environ.get(CLUSTER_VARIABLE):
        from kibubu_shared.admin.remote_layout import read_cluster_file  # too slow to import for `kibubu --help`

        return read_cluster_file(Path(file))
    layout = layout_from_environment()
    if not (layout.certificates / "ca.crt").exists():
        raise LayoutError(f"there is no cluster in {layout.home}; `kibubu up` makes one")
    return layout


def home_currency() -> str:
    """Return the default currency for amounts and national phone numbers. Raises LayoutError."""
    return (existing_layout() if os.environ.get(CLUSTER_VARIABLE) else layout_from_environment()).currency


def default_home(environment: Mapping[str, str], program: Path = PROGRAM_FOLDER) -> Path:
    """Return the local cluster's default folder, after moving there any cluster that 0.1.0 left in the installation.

    Raises HomeError.
    """
    if is_checkout(program):
        return program / IN_PROGRAM
    usual = "Library/Application Support" if sys.platform == "darwin" else ".local/share"
    old, new = program / IN_PROGRAM, users_folder(environment, "XDG_DATA_HOME", usual)
    if not (os.path.lexists(old) or os.path.lexists(new / MOVED_FROM)):
        return new
    from cluster.home_migration import migrate_home

    return migrate_home(old, new, _say_once)


@functools.cache
def _say_once(line: str) -> None:
    print(line, file=sys.stderr)
