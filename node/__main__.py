"""Runs one ledger node: `python -m node --config FILE`."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.logs import log_refusal
from kibubu_shared.process.memory import keep_memory
from kibubu_shared.process.observability import start_observability
from kibubu_shared.process.reloading import survive_sighup
from kibubu_shared.process.tuning import allow_files


def main() -> int:
    survive_sighup()
    parser = argparse.ArgumentParser(prog="python -m node", description=__doc__)
    parser.add_argument("--config", type=Path, required=True, help="the node's configuration file (TOML)")
    arguments = parser.parse_args()
    keep_memory()
    allow_files()
    from node.service.config import load_config

    try:
        start_observability("node", arguments.config)
        config = load_config(arguments.config)
    except ConfigError as error:
        log_refusal("node", error)
        return 2
    # These are imported late, so that a configuration error is reported before the slow loading of the kernels.
    from kibubu_shared.process.kernel_cache import also_keep_in
    from node.wiring import run

    also_keep_in(config.data_dir / "compiled")
    return run(config)


if __name__ == "__main__":
    sys.exit(main())
