"""Runs the manual's steps for joining two providers, so that the tests use the keys and settings that it shows."""

from __future__ import annotations

import re
import subprocess
import textwrap
import tomllib
from pathlib import Path
from typing import Any

_PAGE = Path(__file__).resolve().parents[3] / "docs" / "operate" / "wallets.md"


def block(containing: str, own: str, other: str) -> str:
    """Return the code block that contains this text, for the provider `own` whose partner is `other`."""
    blocks = re.findall(r"^ *```\w+\n(.*?)^ *```", _PAGE.read_text(encoding="utf-8"), re.DOTALL | re.MULTILINE)
    (found,) = (textwrap.dedent(one) for one in blocks if containing in one)
    return re.sub("east|west", lambda name: own if name[0] == "east" else other, found)


def create_keys(folder: Path, first: str, second: str) -> None:
    commands = [block("openssl", name, "") for name in (first, second)] + [block("cat ", first, second)]
    script = re.sub(r"NAMES=\S+", "NAMES=IP:127.0.0.1", "".join(commands))
    subprocess.run(["sh", "-ec", script], cwd=folder, check=True, capture_output=True)


def partner_table(own: str, other: str, url: str, port: int, all_ports: tuple[int, ...] = ()) -> dict[str, Any]:
    table: dict[str, Any] = tomllib.loads(block('kind = "fspiop"', own, other))["partners"][other]
    table["inbound"]["listen"] = f"127.0.0.1:{port}"
    return table | {"url": url, "other_connectors": [f"https://127.0.0.1:{one}" for one in all_ports]}
