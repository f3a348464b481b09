"""Every replicated record has one declared type, and only the record store builds the commands that write records."""

from __future__ import annotations

import importlib
import re
from pathlib import Path
from typing import Any

import pytest

from node.installed import PRODUCTS
from node.service.records.record_type import RecordType
from node.service.rpc.audit import INDEX_KIND
from node.service.settings import documents

ROOT = Path(__file__).parents[2]
SOURCES = {str(path.relative_to(ROOT)): path.read_text(encoding="utf-8") for path in (ROOT / "node").rglob("*.py")}
STORE = "node/service/records/"
BUILDS_COMMAND = re.compile(r"\bPutDocuments?\(|\bput_(all_)?command\b|\bput_documents?=")
MAY_BUILD_COMMANDS = {
    "node/ledger/generation.py": "the ledger itself marks a restore",
    "node/service/rpc/audit.py": "the audit index lies below the record store",
    "node/servicers/config.py": "ConfigService writes configuration documents of any kind",
    "node/warm_up.py": "it feeds a scratch ledger, never the log",
}
# Operators write these through ConfigService. The node also reads or writes them through a record type.
ALSO_CONFIGURATION = {
    "fraud_label",
    "fraud_mode",
    "interest",
    "overdraft",
    "protection",
    "qr",
    "rails",
    "savings",
    "standing_orders",
}


def declared_types() -> list[RecordType[Any, Any]]:
    declaring = (path for path, source in SOURCES.items() if "RecordType(" in source)
    modules = (importlib.import_module(path.removesuffix(".py").replace("/", ".")) for path in declaring)
    return list({value for module in modules for value in vars(module).values() if isinstance(value, RecordType)})


def test_stored_names_are_unique_and_unchanged() -> None:
    """Stored data is found by these names. Add a new name to the list; never rename or reuse one."""
    listed = (Path(__file__).parent / "record_names.txt").read_text(encoding="utf-8").split()
    assert sorted(one.name for one in declared_types()) == sorted(set(listed))


def test_every_record_type_is_declared_at_the_top_level_of_a_module() -> None:
    """The test above would miss any other."""
    declarations = sum(source.count("RecordType(") for path, source in SOURCES.items() if not path.startswith(STORE))
    assert declarations == len(declared_types())


def test_config_service_cannot_overwrite_records() -> None:
    configuration = {
        *documents.KINDS,
        *(one.kind for product in PRODUCTS.values() for one in product.settings),
        INDEX_KIND,
    }
    assert {one.name for one in declared_types()} & configuration == ALSO_CONFIGURATION


def test_only_the_record_store_builds_write_commands() -> None:
    builders = {path for path, text in SOURCES.items() if BUILDS_COMMAND.search(text) and not path.startswith(STORE)}
    assert builders == set(MAY_BUILD_COMMANDS), "use RecordType.put or a Transaction"


@pytest.mark.parametrize("line", ["raft_pb2.PutDocument(kind=KIND)", "Command(put_document={})", "import put_command"])
def test_planted_write_command_is_found(line: str) -> None:
    assert BUILDS_COMMAND.search(line)
