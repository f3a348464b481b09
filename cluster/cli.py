"""Defines the `kibubu` command, lists its subcommands and prints its tab completion script.

Help and tab completion import every module of cluster/commands. To keep them fast, those modules import their heavy
dependencies inside the command functions.
"""

from __future__ import annotations

import click

from cluster import output
from cluster.command_tree import HELP_OPTIONS, Root
from kibubu_shared.process import release

COMMANDS = {
    "account": ".account:account",
    "customer": ".compliance:customer",
    "api": ".api:api",
    "approvals": ".approvals:approvals",
    "archive": ".archive:archive",
    "audit": ".books:audit",
    "backup": ".backups:backup",
    "backups": ".backups:backups",
    "balance": ".books:balance",
    "bench": "cluster.bench.command:bench",
    "bulk": ".bulk:bulk",
    "certificate": ".certificate:certificate",
    "certificates": ".certificate:certificates",
    "chaos": "cluster.chaos.command:chaos",
    "completion": "cluster.cli:completion",
    "connector": ".rails:connector",
    "console": ".console:console",
    "doctor": ".status:doctor",
    "document": ".documents:document",
    "down": ".local:down",
    "feed": ".feed:feed",
    "fraud": ".fraud:fraud",
    "host": ".host:host",
    "hsm": ".keys:hsm",
    "init": ".profile:init",
    "job": ".job:job",
    "kill": ".local:kill",
    "logs": ".status:logs",
    "overdraft": ".wallet_services:overdraft",
    "pause": ".local:pause",
    "pay": ".pay:pay",
    "profile": ".profile:profile",
    "proposal": ".approvals:proposal",
    "rails": ".rails:rails",
    "sanctions": ".compliance:sanctions",
    "savings": ".wallet_services:savings",
    "receipt": ".books:receipt",
    "check-id": ".pay:check_id",
    "own-limit": ".pay:own_limit",
    "repeat-rule": ".pay:repeat_rule",
    "restart": ".local:restart",
    "restore": ".backups:restore",
    "resume": ".local:resume",
    "reversal": ".pay:reversal",
    "simulate": "cluster.chaos.simulate_command:simulate",
    "start": ".local:start",
    "statement": ".books:statement",
    "status": ".status:status",
    "stop-payment": ".pay:stop_payment",
    "tariff": ".documents:tariff",
    "transfer": ".pay:transfer",
    "trial-balance": ".books:trial_balance",
    "up": ".local:up",
    "verify": ".status:verify",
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


@click.group(cls=Root, places=COMMANDS, sections=SECTIONS, context_settings={"help_option_names": HELP_OPTIONS})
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
