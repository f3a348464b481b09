"""The tables of docs/reference/configuration.md, from what each process declares of its file."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import NamedTuple

from msgspec import NODEFAULT
from msgspec.structs import FieldInfo, fields

from api_edge.config import ApiFile
from cluster.host.services import SERVICES
from connectors.config import ConnectorFile
from console.config import ConsoleFile
from fraud.config import FraudFile
from kibubu_shared.process.config import Declaration, Table
from node.service.config_file import NodeFile
from ussd_edge.config import EdgeFile
from ussd_edge.smpp.config import BridgeFile
from ussd_edge.sms.config import SmsFile

DECLARED: dict[str, type[Table]] = {
    "node": NodeFile,
    "ussd_edge": EdgeFile,
    "ussd_edge.smpp": BridgeFile,
    "ussd_edge.sms": SmsFile,
    "api_edge": ApiFile,
    "connectors": ConnectorFile,
    "fraud": FraudFile,
    "console": ConsoleFile,
}
_EXAMPLE_AND_TABLE = re.compile(r"(```toml\n# ([\w.]+)\n(?s:.*?)```\n)(?:\n(?:\|.*\n)+)?")


class Row(NamedTuple):
    key: str
    rule: str
    default: str
    meaning: str


def with_fresh_tables(page: str) -> str:
    """Below each example, the table of the process that its first line names."""
    return _EXAMPLE_AND_TABLE.sub(lambda found: f"{found[1]}\n{_table(DECLARED[found[2]])}", page)


def for_hosts() -> str:
    """The same rows as JSON, one a line, for the files that `kibubu host make` writes."""
    files = {name: DECLARED[service.module.removesuffix(".serve")] for name, service in SERVICES.items()}
    return "[\n" + ",\n".join(json.dumps([name, *row]) for name in files for row in rows_of(files[name])) + "\n]\n"


def _table(file: type[Table]) -> str:
    rows = (f"| `{row.key}` | {row.rule} | {row.default} | {row.meaning} |\n" for row in rows_of(file))
    return "| setting | type | default | meaning |\n|---|---|---|---|\n" + "".join(rows)


def rows_of(table: type[Table], prefix: str = "") -> Iterator[Row]:
    for field in fields(table):
        key, declared = prefix + field.name, Declaration(field.type)
        if len(declared.tables) > 1:
            yield from _rows_of_kinds(declared.tables, key, declared.meaning)
        elif declared.tables:
            if declared.meaning:
                yield Row(key, declared.rule, "", declared.meaning)
            yield from rows_of(declared.tables[None], f"{key}.")
        else:
            assert declared.meaning, f"{key} is declared without its meaning"
            yield Row(key, declared.rule, _default(field), declared.meaning)
            if len(kinds := Declaration(declared.item).tables) > 1:
                yield from _rows_of_kinds(kinds, f"{key}.NAME", "The adapter.")
            elif kinds:
                yield from rows_of(declared.item, f"{key}.NAME." if declared.container is dict else f"{key}[].")


def _rows_of_kinds(kinds: dict[str, type[Table]], key: str, meaning: str) -> Iterator[Row]:
    yield Row(f"{key}.kind", f"one of {', '.join(kinds)}", "required", meaning)
    kinds_of: dict[Row, list[str]] = {}
    for kind, one in kinds.items():
        for row in rows_of(one, f"{key}."):
            kinds_of.setdefault(row, []).append(kind)
    for row, names in kinds_of.items():
        yield row if len(names) == len(kinds) else row._replace(meaning=f"{', '.join(names)}: {row.meaning}")


def _default(field: FieldInfo) -> str:
    if field.required:
        return "required"
    value = field.default_factory() if field.default is NODEFAULT else field.default
    return "none" if value in (None, "", (), [], {}) else f"`{json.dumps(value)}`"
