"""Defines the `kibubu` command, lists its subcommands and prints its tab completion script.

Help and tab completion import every module of cluster/commands. To keep them fast, those modules import their heavy
dependencies through cluster/commands/lazy.py, or inside the command functions.
"""

from __future__ import annotations

import click

from cluster import output
from cluster.command_tree import HELP_OPTIONS, Root
from kibubu_shared.process import release

# The commands of each module. A leading dot stands for cluster.commands.
MODULES = {
    ".account": ["account"],
    ".api": ["api"],
    ".approvals": ["approvals", "proposal"],
    ".archive": ["archive"],
    ".backups": ["backup", "backups", "restore"],
    ".books": ["audit", "balance", "receipt", "statement", "trial-balance"],
    ".bulk": ["bulk"],
    ".certificate": ["certificate", "certificates"],
    ".compliance": ["customer", "sanctions"],
    ".console": ["console"],
    ".documents": ["document", "tariff"],
    ".feed": ["feed"],
    ".fraud": ["fraud"],
    ".host": ["host"],
    ".job": ["job"],
    ".keys": ["hsm"],
    ".local": ["down", "kill", "pause", "restart", "resume", "start", "up"],
    ".pay": ["pay", "check-id", "own-limit", "repeat-rule", "reversal", "stop-payment", "transfer"],
    ".profile": ["init", "profile"],
    ".rails": ["connector", "rails"],
    ".simulate": ["simulate"],
    ".status": ["doctor", "logs", "status", "verify"],
    ".wallet_services": ["overdraft", "savings"],
    "cluster.bench.command": ["bench"],
    "cluster.chaos.command": ["chaos"],
    "cluster.cli": ["completion"],
}
SECTIONS = {
    "Set up an operator": ("init", "profile"),
    "Run a local cluster": ("up", "down", "start", "kill", "pause", "resume"),
    "Accounts and payments": (
        "account",
        "customer",
        "pay",
        "stop-payment",
        "reversal",
        "check-id",
        "own-limit",
        "repeat-rule",
        "bulk",
        "transfer",
        "fraud",
    ),
    "Wallet services": ("savings", "overdraft"),
    "Books and records": ("balance", "statement", "receipt", "trial-balance", "feed", "audit", "rails"),
    "Configuration and access": ("tariff", "document", "approvals", "proposal", "api", "console", "certificate", "hsm"),
    "Check a cluster": ("status", "doctor", "logs", "verify"),
    "Operations": ("restart", "job", "host", "backup", "restore", "backups", "archive", "connector"),
    "Compliance": ("sanctions",),
    "Testing and measuring": ("bench", "chaos", "simulate"),
}


def _print_version(ctx: click.Context, _param: click.Parameter, is_wanted: bool) -> None:
    if is_wanted and not ctx.resilient_parsing:
        version = release.version()
        output.result(f"kibubu {version}", version=version)
        ctx.exit()


@click.group(cls=Root, modules=MODULES, sections=SECTIONS, context_settings={"help_option_names": HELP_OPTIONS})
@click.option("--version", is_flag=True, expose_value=False, callback=_print_version, help="Show the version and exit.")
def main() -> None:
    """Run and manage Kibubu, a mobile-money platform on a replicated ledger."""


@click.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print the script for tab completion. In ~/.bashrc: eval "$(kibubu completion bash)"."""
    from click.shell_completion import BashComplete, FishComplete, ZshComplete

    completer = {"bash": BashComplete, "zsh": ZshComplete, "fish": FishComplete}[shell]
    script = completer(click.get_current_context().find_root().command, {}, "kibubu", "_KIBUBU_COMPLETE").source()
    output.result(script, shell=shell, script=script)


if __name__ == "__main__":
    main()
