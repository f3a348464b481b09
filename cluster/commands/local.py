"""A cluster as a whole: starting and stopping it, its state, and its nodes."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import click
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc
from rich.console import Console

from cluster.calls import Caller, CallError, operator_caller
from cluster.commands.api_listen import line_to_paste
from cluster.commands.person import AS, ID, caller_as
from cluster.ids import new_id
from cluster.layout import API, HOME_VARIABLE, NODE_IDS, PROMETHEUS, Layout, LayoutError, layout_from_environment
from cluster.money import AmountError, currency_of, money, parse_amount_minor
from cluster.operations import fraud_mode, inspection, lifecycle, processes, proposals
from cluster.operations import rolling as rolling_restart
from cluster.operations.accounts import AccountNameError, find_account
from cluster.operations.same_settings import setting_lines
from cluster.operations.wellness import wait_well
from cluster.setup import api_edge, demo, sandbox
from cluster.setup.certificates import CertificateError
from cluster.setup.config_files import SERVICE_CODE
from cluster.setup.first_accounts import SeedError
from cluster.vocabulary import CODE_OPERATOR, STATUS_OK, STATUS_WAITS

_NODE = click.argument("node", type=click.Choice(NODE_IDS))
_PASSES_S = 1.0  # `status` does not report trouble that ends within this time
_console = Console(width=None if sys.stdout.isatty() else 120)  # a pipe has no width of its own
_EXPECTED = (
    AccountNameError,
    AmountError,
    CallError,
    CertificateError,
    LayoutError,
    SeedError,
    lifecycle.ClusterError,
    processes.ProcessError,
)


@contextlib.contextmanager
def _clear_errors() -> Iterator[None]:
    """An expected error is one line, not a traceback."""
    try:
        yield
    except _EXPECTED as error:
        raise click.ClickException(str(error)) from error


def _layout() -> Layout:
    with _clear_errors():
        return layout_from_environment()


@click.command()
@click.option("--prometheus/--no-prometheus", default=True, help="Start Prometheus too.")
@click.option("--empty", is_flag=True, help="A new ledger gets system accounts alone: no customers, no money.")
def up(*, prometheus: bool, empty: bool) -> None:
    """Start everything, wait until it is healthy, seed the demo customers. Twice changes nothing."""
    layout = _layout()
    with _clear_errors():
        lifecycle.up(layout, click.echo, with_prometheus=prometheus, empty=empty)
        with operator_caller(layout) as caller:
            has_demo, mode = demo.is_there(caller), fraud_mode.read(caller)
    if empty and has_demo:
        click.echo(f"the demo's people were here before; a new {HOME_VARIABLE} begins without them")
    _print_addresses(layout, mode, has_demo=has_demo)


def _print_addresses(layout: Layout, mode: str, *, has_demo: bool) -> None:
    click.echo("\nKibubu is up.")
    click.echo(f"  nodes       {'  '.join(layout.api_addresses)}   (gRPC, mutual TLS)")
    click.echo(f"  USSD edge   http://{layout.edge_address}/ussd/africastalking")
    has_api = processes.find_process(layout.pid_file(API)) is not None
    click.echo(f"  HTTP APIs   {f'http://{layout.api_edge_address}/docs' if has_api else 'left out'}")
    click.echo(f"  SMS         {layout.sms_file}   (and beside the phone in the browser)")
    has_prometheus = processes.find_process(layout.pid_file(PROMETHEUS)) is not None
    click.echo(f"  a phone     http://{layout.edge_address}/phone   (in the browser; dial {SERVICE_CODE})")
    click.echo(f"  Prometheus  {f'http://{layout.prometheus_address}' if has_prometheus else 'left out'}")
    click.echo(f"  analysts    http://{layout.review_address}/   (`kibubu fraud analyst NAME` makes a login)")
    is_show = has_demo and mode == fraud_mode.DECIDE
    aside = "   (for the demo; a real cluster begins by watching)" if is_show else ""
    click.echo(f"  fraud       {fraud_mode.MEANINGS[mode]}{aside}")
    click.echo(f"  state       {layout.home}")
    if has_demo:
        _print_demo(layout)
    else:
        click.echo("  customers   `kibubu account register` makes them, `kibubu account reset-pin` gives them a PIN")
    if has_prometheus:
        url = f"http://{layout.prometheus_address}/api/v1/query"
        click.echo(f"  curl -s {url} --data-urlencode 'query=kibubu:transfers:rate1m'")
    if has_api and api_edge.has_sandbox(layout):
        click.echo(f"\nAs a business (key {sandbox.KEY_ID}, secret {sandbox.SECRET}; docs/api/README.md):")
        click.echo(f"open http://{layout.edge_address}/phone, paste this, and enter Wanjiku's PIN there.")
        click.echo(f"  {line_to_paste(layout)}")


def _print_demo(layout: Layout) -> None:
    click.echo("  customers   Wanjiku 254712000001, Otieno 254712000002, Achieng 254712000003; PIN 2468")
    click.echo("  agents      20001, 20002; till 123456, pay bill 888880; PIN 2468")
    click.echo("\nTry:")
    click.echo(
        f"  curl -s http://{layout.edge_address}/ussd/africastalking -d sessionId=s1 -d serviceCode='{SERVICE_CODE}' "
        "-d phoneNumber=+254712000001 -d networkCode=63902 --data-urlencode 'text=1*0712000002*500*2468'"
    )
    click.echo("  .venv/bin/kibubu transfer 254712000001 254712000002 500")


@click.command()
def down() -> None:
    """Stop what `up` started, and nothing else."""
    with _clear_errors():
        if not lifecycle.down(_layout(), click.echo):
            click.echo("nothing was running")


@click.command()
def status() -> None:
    """Role, term, positions, lag, hash, transfers a second and storage of each node; which other processes run; whether
    payments succeed."""
    layout = _layout()
    with _clear_errors(), _caller(layout) as caller:
        found = inspection.node_statuses(layout, caller)
        _console.print(inspection.status_table(layout, found))
        _console.print(inspection.services_line(layout))
        for ailment in wait_well(layout, caller, _PASSES_S):
            click.echo(str(ailment))
        click.echo("".join(f"{line}\n" for line in setting_lines(found)), nl=False)
        click.echo(inspection.payments_line(found))


@contextlib.contextmanager
def _caller(layout: Layout) -> Iterator[Caller]:
    if not (layout.certificates / "ca.crt").exists():
        raise click.ClickException(f"there is no cluster in {layout.home}; `kibubu up` makes one")
    with operator_caller(layout) as caller:
        yield caller


@click.command()
@_NODE
def kill(node: str) -> None:
    """Kill a node with -9, as a power cut would."""
    _act(processes.kill, node, "killed")


@click.command()
@_NODE
def pause(node: str) -> None:
    """Stop a node's process where it is (SIGSTOP)."""
    _act(processes.pause, node, "paused")


@click.command()
@_NODE
def resume(node: str) -> None:
    """Let a paused node go on."""
    _act(processes.resume, node, "resumed")


def _act(action: Callable[[Path], bool], node: str, done: str) -> None:
    if not action(_layout().pid_file(node)):
        raise click.ClickException(f"{node} is not running")
    click.echo(f"{done} {node}")


@click.command()
@_NODE
def start(node: str) -> None:
    """Start a node that was killed, and wait until it answers."""
    layout = _layout()
    with _clear_errors(), _caller(layout) as caller:
        click.echo(f"started {node}" if lifecycle.start_node(layout, caller, node) else f"{node} runs already")


@click.command()
@click.option("--rolling", is_flag=True, help="All nodes, one after the other, the leader last; payments go on.")
@click.argument("nodes", nargs=-1, type=click.Choice(NODE_IDS))
def restart(nodes: tuple[str, ...], *, rolling: bool) -> None:
    """Restart nodes without a failed request: a leader hands its lead over first."""
    if rolling == bool(nodes):
        raise click.ClickException("name the nodes, or say --rolling for all of them")
    layout = _layout()
    with _clear_errors(), _caller(layout) as caller:
        rolling_restart.restart(layout, caller, nodes or NODE_IDS, click.echo)


@click.command()
@click.argument("debit")
@click.argument("credit")
@click.argument("amount_minor", metavar="AMOUNT")  # as typed, for its currency is that of DEBIT
@click.option("--id", "transfer_id", type=ID, help="32 hex digits: send again what is unknown under the same id.")
@AS
def transfer(debit: str, credit: str, amount_minor: str, transfer_id: bytes | None, person: str) -> None:
    """Move AMOUNT from DEBIT to CREDIT (phone numbers, till:..., system:..., #number), in the currency of DEBIT."""
    raw_id = transfer_id or new_id()
    with caller_as(person, AccountNameError) as caller:
        debit_account, credit_account = find_account(caller, debit), find_account(caller, credit)
        currency = currency_of(debit_account.ledger)
        moved_minor = parse_amount_minor(amount_minor, currency)
        request = ledger_pb2.Transfer(
            id=raw_id,
            debit_account=debit_account.account_number,
            credit_account=credit_account.account_number,
            amount_minor=moved_minor,
            ledger=debit_account.ledger,
            code=CODE_OPERATOR,
        )
        try:
            answer = caller.leader(
                lambda c: ledger_pb2_grpc.LedgerServiceStub(c).CreateTransfers,
                ledger_pb2.CreateTransfersRequest(transfers=[request]),
            )
        except CallError as error:
            raise click.ClickException(f"{error}\n  to ask again: the same command with --id {raw_id.hex()}") from error
    result = answer.results[0]
    if result.status == STATUS_WAITS:
        click.echo(proposals.waits(money(currency.letters, moved_minor), answer.proposal_id))
        return
    if result.status != STATUS_OK:
        raise click.ClickException(f"refused: {result.status_name}")
    click.echo(
        f"{currency.letters} {currency.text(moved_minor)} moved at position {result.position}; {debit} has "
        f"{currency.text(result.debit_balance_minor)}, {credit} has {currency.text(result.credit_balance_minor)}"
    )


@click.command()
def verify() -> None:
    """Recompute every balance and the hash chain on every node, and compare the nodes."""
    layout = _layout()
    with _clear_errors(), _caller(layout) as caller:
        verdict = inspection.verify(layout, caller, click.echo)
    for problem in verdict.problems:
        click.echo(f"PROBLEM {problem}", err=True)
    if not verdict.ok:
        sys.exit(1)
    click.echo("the books are right")
