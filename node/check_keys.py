"""Loads a node's keys as its next start would, for `kibubu host check`. This proves that the HSM can unwrap them."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from kibubu_shared.process.config import ConfigError
from node.service.config import load_config
from node.service.settings.key_files import KeyFileError, hsm_of, read_keys, read_master_keys


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m node.check_keys", description=__doc__)
    parser.add_argument("--config", type=Path, required=True, help="the node's configuration file (TOML)")
    try:
        config = load_config(parser.parse_args().config)
        read_keys(config.pin_key_file, hsm_of(config.hsm))
        read_master_keys(config.master_key_file, hsm_of(config.hsm))
    except (ConfigError, KeyFileError) as error:
        print(error, file=sys.stderr)  # noqa: T201
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
