"""Makes, checks and restores backups in a restic repository.

The timer runs the action `store`. `kibubu backups` runs the other actions as the node's user, and reads their JSON
output. The actions `prune`, `prune-repair` and `arrivals` are for a machine without a node, and take no `--config`.
"""

from __future__ import annotations

import argparse
import json
import logging
import os
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

from kibubu_shared.process.logs import log_refusal
from kibubu_shared.process.observability import start_observability
from kibubu_shared.process.restic import BackupError, Restic, ResticError, is_append_only
from node.backups import maintenance
from node.backups.catalog import LATEST, REPAIR_ADVICE, Catalog, Copy, Retention
from node.backups.restoring import age_of, plan_restore, restore_copy
from node.backups.storing import FAILURES, BackupSite, remove_outdated, store_config, store_copy
from node.service.config import load_config
from node.storage.books.ledger_store import StoreConfig
from node.storage.manifest import BACKUP_FAILED

_PRUNING = ("prune", "prune-repair", "arrivals")
_log = logging.getLogger("kibubu.backup")


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m node.backups", description=__doc__)
    parser.add_argument("--config", type=Path, help="the node's TOML file")
    parser.add_argument(
        "--work", type=Path, required=True, help="a folder with enough free space for two copies of the ledger"
    )
    parser.add_argument("--copy", default=LATEST, help="for plan and restore: the ID of the backup copy")
    parser.add_argument(
        "--join", action="store_true", help="for plan and restore: join the restore that the first node began"
    )
    parser.add_argument("action", choices=("store", "init", "list", "check", "repair", "plan", "restore", *_PRUNING))
    arguments = parser.parse_args()
    if arguments.config is None and arguments.action not in _PRUNING:
        parser.error(f"{arguments.action} needs --config")
    try:
        if arguments.action in _PRUNING:
            print(json.dumps(run_pruning(arguments.action, arguments.work.absolute(), os.environ)))  # noqa: T201
            return 0
        if arguments.action == "store":  # run by the timer; the other actions print JSON for a command
            start_observability("backup", arguments.config)
        config = load_config(arguments.config)
        work = arguments.work.absolute()
        site = BackupSite(store_config(config), config.data_dir, work, Restic(), is_append_only(os.environ))
        if arguments.action == "store":
            run_timed_backup(site, os.environ)
        else:
            print(json.dumps(_answer(site, arguments)))  # noqa: T201
    except FAILURES as error:
        log_refusal("backup", error)
        return 2
    return 0


def retention_in(environment: Mapping[str, str]) -> Retention:
    defaults = asdict(Retention()).items()
    return Retention(**{name: _count_in(environment, f"KIBUBU_KEEP_{name.upper()}", count) for name, count in defaults})


def _count_in(environment: Mapping[str, str], variable: str, default: int) -> int:
    text = environment.get(variable, str(default))
    if not (text.isascii() and text.isdecimal()):
        raise ValueError(f"{variable}: must be a whole number, 0 or more; is {text!r}")
    return int(text)


def run_timed_backup(site: BackupSite, environment: Mapping[str, str]) -> None:
    """Run the scheduled backup, and set the node's metric for whether it failed at any step."""
    flag = site.data_folder / BACKUP_FAILED
    try:
        _store_check_and_remove(site, environment)
    except Exception:
        with suppress(OSError):  # The original error is more useful.
            flag.touch()
        raise
    flag.unlink(missing_ok=True)


def _store_check_and_remove(site: BackupSite, environment: Mapping[str, str]) -> None:
    """Store a backup copy, check the repository if a check is due, and remove old copies if this host may."""
    retention = retention_in(environment)
    is_due = maintenance.is_check_due(site, _count_in(environment, "KIBUBU_CHECK_HOURS", maintenance.CHECK_HOURS))
    try:
        copy = store_copy(site)
    except ResticError as error:
        raise BackupError(f"{error}; {_diagnose(site, is_check_due=is_due)}") from error
    age = age_of(copy.end, time.time())
    _log.info("copy %s is stored, restored and verified: its ledger ends at %s, %s ago", copy.id, copy.end.time, age)
    if is_due or maintenance.report_damage(site).damaged:
        maintenance.check_store(site)
    if site.is_append_only:
        return
    try:
        if not remove_outdated(site, retention):
            _log.info(
                "old copies were not removed, because another host has locked the store; a later run will remove them"
            )
    except ResticError as error:
        raise BackupError(f"{error}; {_diagnose(site, is_check_due=is_due)}") from error


def run_pruning(action: str, work: Path, environment: Mapping[str, str]) -> dict[str, Any]:
    """Run an action of the machine that removes old copies from an append-only store."""
    if not (cluster := environment.get("KIBUBU_CLUSTER_ID")):
        raise ValueError("KIBUBU_CLUSTER_ID: missing; set it to the plan's cluster_id")
    if not (all_days := _count_in(environment, "KIBUBU_KEEP_ALL_DAYS", maintenance.KEEP_ALL_DAYS)):
        raise ValueError("KIBUBU_KEEP_ALL_DAYS: must be 1 or more, or a forged copy could displace a real one at once")
    protection = maintenance.Protection(all_days, retention_in(environment))
    check_hours = _count_in(environment, "KIBUBU_CHECK_HOURS", maintenance.CHECK_HOURS)
    work.mkdir(mode=0o700, parents=True, exist_ok=True)
    site, now_s = BackupSite(StoreConfig(cluster, "pruning"), work, work, Restic()), int(time.time())
    if action == "prune":
        return {"deleted_copies": maintenance.prune(site, protection, check_hours, now_s)}
    if action == "prune-repair":
        return {"deleted_copies": maintenance.repair_store(site, has_node=False)}
    arrivals = maintenance.record_arrivals(site, now_s)
    listed = [{"id": one.full_id, "seen_time_ns": at.seen_s * 10**9, "tag": one.tag} for one, at in arrivals]
    return {"snapshots": listed}


def _diagnose(site: BackupSite, *, is_check_due: bool) -> str:
    """Look for damage after restic has failed, and return advice for the operator."""
    with suppress(ResticError):  # If the store is unreachable, the original error is more useful.
        catalog = maintenance.report_damage(site)
        if is_check_due or not catalog.damaged:
            catalog = maintenance.check_store(site)
        if catalog.damaged:
            return catalog.describe_damage()
    return f"if the store can be reached and this error persists, {REPAIR_ADVICE}"


def _answer(site: BackupSite, arguments: argparse.Namespace) -> dict[str, Any]:
    if arguments.action == "init":
        site.store.create()
        return {}
    if arguments.action in ("list", "check"):
        catalog = maintenance.check_store(site) if arguments.action == "check" else site.catalog()
        return {
            "copies": [_listed(copy, catalog) for copy in catalog.copies if copy.id not in catalog.damaged],
            "damaged_copies": sorted(catalog.damaged),
        }
    if arguments.action == "repair":
        return {"deleted_copies": maintenance.repair_store(site)}
    plan = plan_restore(site, arguments.copy, joins=arguments.join)
    planned = {"node": site.config.node_id, "copy": plan.copy.id, "loss": plan.loss}
    if arguments.action == "plan":
        return planned
    generation, aside = restore_copy(site, plan)
    return {**planned, "generation": str(generation), "kept": str(aside)}


def _listed(copy: Copy, catalog: Catalog) -> dict[str, Any]:
    return {
        "id": copy.id,
        "node": copy.node,
        "end_time_ns": copy.timestamp_ns,
        "age": age_of(copy.end, time.time()),
        "position": copy.position,
        "transfers_total": copy.transfers_total,
        "generation": copy.generation,
        "is_given_up": catalog.given_up_by(copy) is not None,
    }


if __name__ == "__main__":
    sys.exit(main())
