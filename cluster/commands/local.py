"""Defines the commands that start, stop, pause and restart a cluster and its nodes."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import click

from cluster import output
from cluster.commands.api_callbacks import line_to_paste
from cluster.commands.lazy import (
    calls,
    config_files,
    credentials,
    demo,
    documents,
    edges,
    initial_data,
    lifecycle,
    processes,
    sandbox,
    services,
)
from cluster.commands.shared_options import FILE, cluster_errors, usual_caller
from cluster.confirmation import YES, confirm_at_terminal
from cluster.environment import existing_layout, layout_from_environment
from cluster.errors import expected
from kibubu_client.operator import current_operator
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.layout import API, EDGE, HOME_VARIABLE, NODE_IDS, PROMETHEUS, Layout, LayoutError

_NODE = click.argument("node", type=click.Choice(NODE_IDS))


def _clear_errors() -> contextlib.AbstractContextManager[None]:
    from kibubu_shared.process.config import ConfigError

    return cluster_errors(ConfigError, initial_data.SeedError, services.ClusterError, processes.ProcessError)


def _layout() -> Layout:
    with expected(LayoutError):
        return layout_from_environment()


@click.command(short_help="Start the local cluster.")
@click.option(
    "--prometheus/--no-prometheus", default=True, help="Also start Prometheus, and Grafana if it is installed."
)
@click.option("--empty", is_flag=True, help="Give a new ledger only its system accounts, with no demo data.")
@click.option(
    "--profile", "file", type=FILE,
    help="Run this operator profile from now on. A new cluster takes ./profile.toml if it exists.",
)  # fmt: skip
def up(file: Path | None, *, prometheus: bool, empty: bool) -> None:
    """Start all processes, wait until they are healthy, and create the demo customers.

    This is safe to repeat, and never overwrites a file that you edited. Without a profile, it runs the Kenyan demo.
    """
    from cluster.profile.files import choose_profile
    from cluster.setup import grafana

    layout = _layout()
    with _clear_errors(), config_files.restored_on_refusal(layout):
        if profile := choose_profile(layout, file, click.echo):
            layout = replace(layout, currency=profile.operator.currency)
        lifecycle.up(layout, click.echo, with_prometheus=prometheus, empty=empty, with_simulator=True)
        with calls.operator_caller(layout) as caller:
            has_demo, mode = demo.is_there(caller), documents.read_fraud_mode(caller)
    dashboard = grafana.up(layout, click.echo)
    if empty and has_demo:
        click.echo(
            f"this ledger already has the demo customers; set {HOME_VARIABLE} to a new folder to start without them"
        )
    running = {name: layout.addresses(name)[0] for name in lifecycle.running(layout)}
    output.result(home=layout.home, addresses=running, fraud_mode=mode, has_demo=has_demo, grafana=dashboard)
    if not output.is_json():
        _print_addresses(layout, mode, has_demo=has_demo, dashboard=dashboard)


def _print_addresses(layout: Layout, mode: str, *, has_demo: bool, dashboard: str = "left out") -> None:
    code = config_files.operator_settings(layout, EDGE)["service_code"]
    click.echo(f"\n{current_operator().brand} is up.")
    click.echo(f"  nodes       {'  '.join(layout.api_addresses)}   (gRPC, mutual TLS)")
    click.echo(f"  USSD edge   http://{layout.edge_address}/ussd/africastalking")
    has_api = processes.find_process(layout.pid_file(API)) is not None
    click.echo(f"  HTTP APIs   {f'http://{layout.api_edge_address}/docs' if has_api else 'left out'}")
    click.echo(f"  SMS         {layout.sms_file}   (and beside the phone in the browser)")
    if layout.has_simulator:
        click.echo(f"  partners    http://{layout.simulator_address}/   (a simulator; it delivers and pays nothing)")
    has_prometheus = processes.find_process(layout.pid_file(PROMETHEUS)) is not None
    click.echo(f"  a phone     http://{layout.edge_address}/phone   (in the browser; dial {code})")
    click.echo(f"  Prometheus  {f'http://{layout.prometheus_address}' if has_prometheus else 'left out'}")
    click.echo(f"  Grafana     {dashboard}")
    click.echo(f"  console     {layout.console_url}   (`kibubu console invite NAME --role ROLE` makes a login)")
    names, password = credentials.demo_logins(layout)
    if names:
        click.echo(f"  its logins  {', '.join(names)}; password {password}")
    is_show = has_demo and mode == documents.DECIDE
    aside = "   (for the demo; a real cluster begins by watching)" if is_show else ""
    click.echo(f"  fraud       {documents.FRAUD_MODE_MEANINGS[mode]}{aside}")
    click.echo(f"  state       {layout.home}")
    if has_demo:
        _print_demo(layout, code)
    else:
        click.echo("  customers   `kibubu account register` makes them, `kibubu account reset-pin` gives them a PIN")
    if has_prometheus:
        url = f"http://{layout.prometheus_address}/api/v1/query"
        click.echo(f"  curl -s {url} --data-urlencode 'query=kibubu:transfers:rate1m'")
    if has_demo and layout.has_simulator:
        _print_rails(layout)
    if has_api and edges.has_sandbox(layout):
        click.echo(f"\nAs a business (key {sandbox.KEY_ID}, secret {sandbox.SECRET}; docs/integrate/README.md):")
        click.echo(f"open http://{layout.edge_address}/phone, paste this, and enter Wanjiku's PIN there.")
        click.echo(f"  {line_to_paste(layout)}")


def _print_rails(layout: Layout) -> None:
    url, phone = f"http://{layout.simulator_address}", demo.local_phone(demo.CUSTOMERS[0].value)
    click.echo("\nThe simulator plays airtime, bills, a bank and other wallets (docs/operate/connector.md).")
    click.echo("Pay any of them from the phone, or let them pay Wanjiku and deposit an agent's float:")
    click.echo(f"  curl -s {url}/bank/send -d to={phone} -d amount={demo.local_units(700)}")
    click.echo(f"  curl -s {url}/wallets/send -d to={phone} -d amount={demo.local_units(300)}")
    click.echo(f"  curl -s {url}/bank/deposit -d to='AGENT 20001' -d amount={demo.local_units(5_000)}")


def _print_demo(layout: Layout, code: str) -> None:
    from kibubu_client.phones import national
    from ussd_edge.menu.journeys import SEND

    (payer, payee, third), amount = (demo.local_phone(one.value) for one in demo.CUSTOMERS), demo.local_units(500)
    text = "*".join([*lifecycle.menu_of(layout).keys_to(SEND), national(payee, layout.currency), str(amount), "2468"])
    click.echo(f"  customers   Wanjiku {payer}, Otieno {payee}, Achieng {third}; PIN 2468")
    agent = demo.local_phone(demo.AGENTS[0].phone)
    click.echo(f"  agents      20001 ({agent}), 20002; till 123456, pay bill 888880; PIN 2468")
    click.echo("\nTry:")
    click.echo(
        f"  curl -s http://{layout.edge_address}/ussd/africastalking -d sessionId=s1 -d serviceCode='{code}' "
        f"-d phoneNumber=+{payer} --data-urlencode 'text={text}'"
    )
    click.echo(f"  {command_name()} transfer {payer} {payee} {amount}")


@click.command(short_help="Stop the local cluster.")
def down() -> None:
    """Stop the processes that `kibubu up` started."""
    with _clear_errors():
        stopped = lifecycle.down(_layout(), click.echo)
    output.result(None if stopped else "nothing was running", processes_stopped=stopped)


@click.command(short_help="Kill a node with SIGKILL.")
@_NODE
@YES
def kill(node: str, *, yes: bool) -> None:
    """Kill a node with SIGKILL, to simulate a crash."""
    _confirm_outage(node, yes=yes)
    _act(processes.kill, node, "killed")


@click.command(short_help="Suspend a node's process.")
@_NODE
@YES
def pause(node: str, *, yes: bool) -> None:
    """Suspend a node's process with SIGSTOP."""
    _confirm_outage(node, yes=yes)
    _act(processes.pause, node, "paused")


@click.command(short_help="Resume a suspended node.")
@_NODE
def resume(node: str) -> None:
    """Resume a node that `kibubu pause` suspended."""
    _act(processes.resume, node, "resumed")


def _confirm_outage(node: str, *, yes: bool) -> None:
    """Ask for confirmation if another node is already down. A cluster survives the loss of one node, but not two."""
    files = {name: _layout().pid_file(name) for name in NODE_IDS}
    away = [name for name, file in files.items() if processes.find_process(file) is None or processes.is_paused(file)]
    if len(away) == 1 and node not in away:
        confirm_at_terminal(f"{away[0]} is already down: without {node}, all payments stop.", yes=yes)


def _act(action: Callable[[Path], bool], node: str, done: str) -> None:
    if not action(_layout().pid_file(node)):
        raise click.ClickException(f"{node} is not running")
    output.result(f"{done} {node}", node=node, state=done)


@click.command(short_help="Start a node that was killed.")
@_NODE
def start(node: str) -> None:
    """Start a node that was killed, and wait until it answers."""
    layout = _layout()
    with _clear_errors(), usual_caller() as caller:
        started = lifecycle.start_node(layout, caller, node)
    output.result(f"started {node}" if started else f"{node} is already running", node=node, started=started)


@click.command(short_help="Restart nodes without failing a request.")
@click.option("--rolling", is_flag=True, help="Restart all nodes in turn, the leader last, while payments continue.")
@click.option(
    "--with",
    "command",
    default="",
    help="The command that restarts {node} on {host}, such as 'ssh {host} systemctl restart kibubu-node'.",
)
@click.argument("nodes", nargs=-1)
def restart(nodes: tuple[str, ...], command: str, *, rolling: bool) -> None:
    """Restart nodes without failing a request. A leader first transfers its leadership to another node."""
    if rolling == bool(nodes):
        raise click.ClickException("name the nodes, or pass --rolling for all of them")
    with _clear_errors(), usual_caller() as caller:
        layout = existing_layout()
        if unknown := [node for node in nodes if node not in layout.node_ids]:
            raise click.BadParameter(f"{unknown[0]!r} is not one of {', '.join(layout.node_ids)}", param_hint="NODES")
        services.rolling_restart(layout, caller, nodes or layout.node_ids, click.echo, command)
    output.result(restarted=nodes or layout.node_ids)
