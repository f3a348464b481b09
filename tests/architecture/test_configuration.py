"""The examples in docs/reference/configuration.md are files that the processes read; its tables have every setting."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Callable
from dataclasses import fields
from pathlib import Path
from typing import Any

import pytest

import api_edge.config
import connectors.config
import console.config
import fraud.config
import node.service.config
import ussd_edge.config
import ussd_edge.smpp.config
import ussd_edge.sms.config
from kibubu_shared.process.config import reading
from node.service.config_file import Rules
from node.service.fraud.rules import FraudRules
from tests.architecture.pages import DOCS
from tests.architecture.settings_tables import DECLARED, Row, rows_of, with_fresh_tables
from tests.connectors.fspiop.keys import key_files

PAGE = (DOCS / "reference" / "configuration.md").read_text(encoding="utf-8")
FILES = dict(re.findall(r"```toml\n# ([\w.]+)\n(.*?)```", PAGE, re.DOTALL))
READERS: dict[str, Callable[[Path], object]] = {
    "node": node.service.config.load_config,
    "ussd_edge": ussd_edge.config.load_config,
    "ussd_edge.smpp": ussd_edge.smpp.config.load_config,
    "ussd_edge.sms": ussd_edge.sms.config.load_config,
    "api_edge": api_edge.config.load_config,
    "connectors": connectors.config.load_config,
    "fraud": fraud.config.load_config,
    "console": console.config.load_config,
}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    for name in re.findall(r'= "([\w.]+\.(?:key|secret))"', PAGE):
        (tmp_path / name).write_bytes(bytes(range(65, 97)))
        (tmp_path / name).chmod(0o400)
    (tmp_path / "signing.key").unlink()
    key_files(tmp_path, "signing")[1].rename(tmp_path / "switch.pem")
    return tmp_path


def _example_for(process: str, row: Row, content: dict[str, Any]) -> str:
    """Return the name of the example's table that has this setting. The example has a partner of each kind."""
    if process != "connectors":
        return "hubtel"
    names = {table["kind"]: name for name, table in content["partners"].items()}
    kinds, has_kinds, _ = row.meaning.partition(": ")
    return names[kinds.split(", ")[0]] if has_kinds and "NAME" in row.key else names["reloadly"]


def test_every_process_has_its_file() -> None:
    assert sorted(FILES) == sorted(READERS) == sorted(DECLARED)


@pytest.mark.parametrize("process", READERS)
def test_the_example_is_read_and_has_only_settings(process: str, folder: Path) -> None:
    file = folder / "file.toml"
    file.write_text(FILES[process], encoding="utf-8")
    READERS[process](file)
    names = {row.key.rpartition(".")[2] for row in rows_of(DECLARED[process])}
    assert set(re.findall(r"^(\w+) = ", FILES[process], re.MULTILINE)) <= names


@pytest.mark.parametrize("process", READERS)
def test_writing_the_defaults_that_are_shown_changes_nothing(
    process: str, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, content = folder / "file.toml", tomllib.loads(FILES[process])
    file.write_text(FILES[process], encoding="utf-8")
    for row in rows_of(DECLARED[process]):
        if row.default.startswith("`"):
            *parents, name = row.key.replace("NAME", _example_for(process, row, content)).split(".")
            table = content
            for parent in parents:
                table = table.setdefault(parent, {})
            table.setdefault(name, tomllib.loads(f"value = {row.default.strip('`')}")["value"])
    with reading(file, DECLARED[process]) as short:
        monkeypatch.setattr(tomllib, "loads", lambda _: content)
    with reading(file, DECLARED[process]) as whole:
        assert whole == short


def test_a_stale_or_missing_table_is_found() -> None:
    for stale in (PAGE.replace("| `50` |", "| `51` |"), re.sub(r"(\| setting \|.*\n)(\|.*\n)+", "", PAGE)):
        assert with_fresh_tables(stale) != stale


def test_every_fraud_rule_is_a_setting() -> None:
    # Amounts for one currency are set only in the ledger's document.
    assert (*Rules.__struct_fields__, "currencies") == tuple(field.name for field in fields(FraudRules) if field.init)
