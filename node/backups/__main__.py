"""`python -m node.backups --config FILE --work FOLDER store`: what the timer runs. `kibubu backups` calls the other
actions, as the node's user, and reads their JSON."""

from __future__ import annotations

import argparse
import json
import logging
import os
import sys
import time
from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any

from kibubu_process.logs import log_refusal
from kibubu_process.watching import begin_watching
from node.backup import FAILURES, store_config
from node.backups.catalog import LATEST, Catalog, Copy, Retention
from node.backups.loss import age_of
from node.backups.restic import Restic
from node.backups.restoring import plan_restore, restore_copy
from node.backups.storing import Site, remove_outdated, store_copy
from node.service.config import load_config


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m node.backups", description=__doc__)
    parser.add_argument("--config", type=Path, required=True, help="the node's TOML file")
    parser.add_argument("--work", type=Path, required=True, help="a folder with room for two copies of the ledger")
    parser.add_argument("--copy", default=LATEST, help="plan, restore: the id of a copy")
    parser.add_argument("--join", action="store_true", help="plan, restore: go on with the first node's restore")
    parser.add_argument("action", choices=("store", "init", "list", "plan", "restore"))
    arguments = parser.parse_args()
    try:
        if arguments.action == "store":  # by the timer; the other actions answer a command
            begin_watching("backup", arguments.config)
        config = load_config(arguments.config)
        site = Site(store_config(config), config.data_dir, arguments.work.absolute(), Restic())
        if arguments.action == "store":
            logging.getLogger("kibubu.backup").info("%s", _store(site))
        else:
            print(json.dumps(_answer(site, arguments)))  # noqa: T201
    except FAILURES as error:
        log_refusal("backup", error)
        return 2
    return 0


def retention_in(environment: Mapping[str, str]) -> Retention:
    counts = {}
    for period, default in asdict(Retention()).items():
        variable = f"KIBUBU_KEEP_{period.upper()}"
        text = environment.get(variable, str(default))
        if not (text.isascii() and text.isdecimal()):
            raise ValueError(f"{variable}: must be a whole number, 0 or more; is {text!r}")
        counts[period] = int(text)
    return Retention(**counts)


def _store(site: Site) -> str:
    retention = retention_in(os.environ)
    copy = store_copy(site)
    postponed = "" if remove_outdated(site, retention) else "; old copies stay while another host works in the store"
    age = age_of(copy.end, time.time())
    return f"copy {copy.id} is stored, restored and verified: its ledger ends at {copy.end.time}, {age} ago{postponed}"


def _answer(site: Site, arguments: argparse.Namespace) -> dict[str, Any]:
    if arguments.action == "init":
        site.store.create()
        return {}
    if arguments.action == "list":
        catalog = site.catalog()
        return {"copies": [_listed(copy, catalog) for copy in catalog.copies]}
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
