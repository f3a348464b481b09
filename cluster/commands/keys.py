"""Defines the commands that change a cluster's keys: those of `kibubu host` that rotate them, and `kibubu hsm`."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click

from cluster import confirmation, output
from cluster.commands.lazy import ca_rotation, calls, credentials, generation, host_keys, host_plan
from cluster.commands.shared_options import (
    AS,
    EXISTING_FILE,
    alias,
    cluster_errors,
    require_stopped,
    wait_option,
)
from cluster.environment import existing_layout
from kibubu_shared.admin.layout import Layout

PLAN = click.argument("plan_file", metavar="PLAN", type=EXISTING_FILE)
_OPTIONAL_PLAN = click.argument("plan_file", metavar="[PLAN]", type=EXISTING_FILE, required=False)
_WAIT = wait_option(10, "Wait this long for the processes to load newly installed files.")
_WITHOUT = click.option(
    "--without", multiple=True, metavar="NAME", help="Continue without this host or ROLE/NAME, which may lose access."
)
_INSTALL = "install the bundles, one host at a time"


@click.command(short_help="Show the CAs and keys in use.")
@PLAN
@click.option(
    "--check", is_flag=True, help="Fail unless every process uses the CAs and the keys in the folder of PLAN."
)
@_WAIT
def keys(plan_file: Path, wait_s: int, *, check: bool) -> None:
    """Show the certificate authorities (CAs), PIN keys and master key that each running process uses."""
    with cluster_errors():
        plan = host_plan.read_plan(plan_file)
        if check:
            problem = "some processes do not use the keys in this folder:"
            host_keys.require_keys_in_use(lambda: host_keys.differences(plan), wait_s, problem)
        found = host_keys.read_keys_in_use(plan)
    output.result("\n".join(map(host_keys.described, found)), processes=found)


@click.command("pin-key", short_help="Rotate the PIN key.")
@PLAN
@_WAIT
@confirmation.YES
def pin_key(plan_file: Path, wait_s: int, *, yes: bool) -> None:
    """Add a new PIN key, which takes effect once every node has it. All existing PINs remain valid."""
    with _bundling(plan_file, f"back up this folder again; {_INSTALL}") as plan:
        confirmation.confirm(
            f"This adds a key to {plan.pin_key_file}. Older copies of that file cannot be used with later backups.",
            yes=yes,
        )
        fingerprint = host_keys.add_pin_key(plan, wait_s)
        output.result(f"the new PIN key is {fingerprint}", pin_key=fingerprint)


@click.command("master-key", short_help="Create the master key of an upgraded cluster.")
@PLAN
@_WAIT
def master_key(plan_file: Path, wait_s: int) -> None:
    """Create the master key of a cluster that has none. Personal data is encrypted once every node has this key.

    If the plan already has a master key, the command keeps it.
    """
    with _bundling(plan_file, f"back up this folder again; {_INSTALL}; restart the nodes") as plan:
        fingerprint = host_keys.add_master_key(plan, wait_s)
        output.result(f"the master key is {fingerprint}", master_key=fingerprint)


@click.command("rotate-master-key", short_help="Rotate the master key.")
@_OPTIONAL_PLAN
@_WAIT
@confirmation.YES
def rotate_master_key(plan_file: Path | None, wait_s: int, *, yes: bool) -> None:
    """Add a new master key to the folder of PLAN, or without PLAN to the local cluster.

    Once every node has restarted with the key, the leader wraps all customer keys with it. The file keeps the earlier
    keys, so older backups can still be restored.
    """
    warning = "This adds a key to keys/master.key. Older copies of that file cannot be used with later backups."
    if plan_file is not None:
        with _bundling(plan_file, f"back up this folder again; {_INSTALL}; restart the nodes") as plan:
            confirmation.confirm(warning, yes=yes)
            fingerprint = host_keys.rotate_master_key(plan, wait_s)
            output.result(f"the new master key is {fingerprint}", master_key=fingerprint)
        return
    with cluster_errors():
        layout = _local_layout()
        confirmation.confirm(warning, yes=yes)
        fingerprint = host_keys.rotate_local_master_key(layout)
    next_step = "back up the folder keys again; `kibubu restart --rolling`"
    output.result(f"the new master key is {fingerprint}\nnext: {next_step}", master_key=fingerprint)


@click.group(short_help="Replace the certificate authority without downtime.")
def ca() -> None:
    """Replace the certificate authority (CA) while payments continue. The steps are begin, staff, hosts and drop."""


@ca.command()
@PLAN
@click.option("--authority", "outside", type=EXISTING_FILE, help="The certificates of an external CA, up to its root.")
def begin(plan_file: Path, outside: Path | None) -> None:
    """Create the new CA (step 1).

    The new bundles trust both the old CA and the new one.
    """
    with _bundling(plan_file, f"{_INSTALL}; `kibubu host ca staff`") as plan:
        new = ca_rotation.begin(plan, outside)
        output.result(f"the new certificate authority is {', '.join(new)}", authorities=new)


def _later_step(function: Callable[..., None]) -> click.Command:
    return ca.command()(PLAN(_WITHOUT(_WAIT(AS(function)))))


@_later_step
def staff(plan_file: Path, **options: Any) -> None:
    """Issue new staff certificates (step 2).

    Every process must already trust both CAs.
    """
    next_step = "each person takes their folder from staff/ and runs `kibubu status`; `kibubu host ca hosts`"
    with _bundling(plan_file, next_step) as plan:
        _report(_change(plan, **options).certify_staff())


@_later_step
def hosts(plan_file: Path, **options: Any) -> None:
    """Issue new process and analyst certificates (step 3).

    All other callers must already have used their new certificates.
    """
    with _bundling(plan_file, f"{_INSTALL}; `kibubu host ca drop`") as plan:
        _report(_change(plan, **options).certify_hosts())


@_later_step
@confirmation.YES
def drop(plan_file: Path, *, yes: bool, **options: Any) -> None:
    """Stop trusting the old CA (step 4).

    The new bundles trust only the new CA. Nobody may still depend on the old one.
    """
    warning = "With these bundles, every certificate of the old certificate authority is refused."
    with _bundling(plan_file, f"{_INSTALL}; hand out the staff's folders again; back up this folder again") as plan:
        _change(plan, **options).drop(lambda: confirmation.confirm(warning, yes=yes))


def _report(holders: list[str]) -> None:
    output.result(f"new certificates for {', '.join(holders) or 'nobody: all have theirs'}", holders=holders)


def _change(plan: host_plan.Plan, without: tuple[str, ...], wait_s: int, person: str) -> ca_rotation.CaRotation:
    from kibubu_shared.admin.remote_layout import read_cluster_file

    layout = read_cluster_file(plan.cluster_file)
    with calls.Caller(layout.api_addresses, calls.operator_tls(layout, person)) as caller:
        return ca_rotation.CaRotation(plan, credentials.revocations(caller), without, wait_s)


@contextlib.contextmanager
def _bundling(plan_file: Path, next_step: str) -> Iterator[host_plan.Plan]:
    """Yield the plan for one rotation step, then rebuild the bundles and print the next step."""
    with cluster_errors():
        plan = host_plan.read_plan(plan_file)
        yield plan
        made = generation.make(plan)
    if made.requests:
        next_step = (
            f"have your certificate authority sign the requests in {made.requests[0].parent}; `kibubu host "
            f"accept`; {next_step}"
        )
    for name in made.unplanned:
        click.echo(f"{name} is no longer in the plan; run `kibubu certificate revoke {name}`")
    output.result(f"next: {next_step}", written=made.written, requests=made.requests)


@click.group(short_help="Manage the wrapping of keys by a hardware security module.")
def hsm() -> None:
    """Protect the PIN keys and the master key with a hardware security module (HSM), through PKCS#11.

    The commands change the keys in the folder of PLAN, or without PLAN those of the local cluster. The file hsm.toml in
    that folder describes the HSM and names the file that holds its PIN.
    """


def _check_label(_ctx: click.Context, _param: click.Parameter, label: str) -> str:
    if not label or not label.isprintable() or label != label.strip():
        raise click.BadParameter("must be printable text that neither begins nor ends with a space")
    return label


@hsm.command(short_help="Replace the key files with wrapped ones.")
@_OPTIONAL_PLAN
@click.option(
    "--key", "label", required=True, metavar="LABEL", callback=_check_label, help="The label of an AES key in the HSM."
)
@click.option("--create-key", is_flag=True, help="First generate that key in the HSM. It cannot be exported.")
@confirmation.YES
def wrap(plan_file: Path | None, label: str, *, create_key: bool, yes: bool) -> None:
    """Replace the key files with files that only the HSM can unwrap.

    Files that are already wrapped are wrapped again with the given key.
    """
    warning = f"Afterwards the nodes start only while the HSM has the key {label!r}. Keep a way to recover that key."
    _rewrite(plan_file, label, warning, create_key=create_key, yes=yes)


@hsm.command(short_help="Replace wrapped key files with plain ones.")
@_OPTIONAL_PLAN
@confirmation.YES
def unwrap(plan_file: Path | None, *, yes: bool) -> None:
    """Replace the wrapped key files with plain ones, for example to move to another HSM."""
    _rewrite(plan_file, None, "This writes the PIN keys and the master key to disk unencrypted.", yes=yes)


def _rewrite(plan_file: Path | None, label: str | None, warning: str, *, yes: bool, create_key: bool = False) -> None:
    from kibubu_shared.admin.access.key_wrapping import KeyFolder

    with cluster_errors():
        plan = host_plan.read_plan(plan_file) if plan_file else None
        if plan is not None:
            generation.make(plan)  # Find mistakes in the plan before any key file changes.
            if label is not None:
                host_keys.require_hsm_settings(plan)
        folder = KeyFolder(plan.folder if plan else _stopped_home())
        confirmation.confirm(warning, yes=yes)
        files = folder.rewrite(label, create_key=create_key)
        if plan is not None:
            generation.make(plan)
    lines = [f"{'unwrapped' if label is None else 'wrapped'} {path}" for path in files]
    step = "install the bundles, and run `kibubu host check` on each node" if plan else "kibubu up"
    output.result("\n".join([*lines, f"next: {step}"]), files=files, label=label)


def _stopped_home() -> Path:
    """Return the local cluster's home. It must be stopped, because only `kibubu up` gives the nodes hsm.toml."""
    layout = _local_layout()
    require_stopped(layout, layout.node_ids)
    return layout.home


def _local_layout() -> Layout:
    if not (layout := existing_layout()).is_local:
        raise click.UsageError("PLAN: missing; a cluster on other machines has its keys in the plan's folder")
    return layout


HOST_COMMANDS = [keys, ca, alias(ca, "authority"), pin_key, master_key, rotate_master_key]
