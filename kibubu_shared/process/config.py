"""Reads a process's TOML file into the tables that the process declares. Errors name the file, key and rule.

A setting is declared as `name: Annotated[type, Meta(...), "its meaning"] = default`, where the title of the Meta states
the rule in words. `settings.py` has the common types. docs/reference/configuration.md is generated from the
same declarations.

Settings are converted one at a time, because msgspec's own messages omit the names of tables such as gateways.hubtel.
"""

from __future__ import annotations

import logging
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import UnionType
from typing import Annotated, Any, ClassVar, get_args, get_origin

import msgspec

from kibubu_shared.process.saved_text import text_of

_RULES = {str: "a text", int: "a whole number", float: "a number", bool: "true or false", Path: "a path"}
_log = logging.getLogger("kibubu.config")


class ConfigError(Exception):
    """The configuration is invalid. The message names the key and the rule."""


class Table(msgspec.Struct, frozen=True):
    """The base class of a table in a configuration file.

    Unknown keys are ignored unless the table is declared with `forbid_unknown_fields`. Tables that are alternatives to
    each other have a `tag`, which the file selects with the key `kind`.
    """

    is_lenient: ClassVar[bool] = False  # if True, a plain value instead of the table is read as an empty table


class Declaration:
    """One setting's annotation, split into its type, rule, meaning and checks."""

    def __init__(self, annotation: Any) -> None:
        self.type, *notes = get_args(annotation) if get_origin(annotation) is Annotated else (annotation,)
        meta = next((note for note in notes if isinstance(note, msgspec.Meta)), msgspec.Meta())
        self.rule = meta.title or _RULES.get(self.type, "a table")
        self.meaning = next((note for note in notes if isinstance(note, str)), "")
        self.check = (meta.extra or {}).get("check")  # for a rule that Meta cannot express; raises ValueError
        self.is_secret = (meta.extra or {}).get("secret", False)  # errors never show its value
        choices = get_args(self.type) if isinstance(self.type, UnionType) else (self.type,)
        self.tables = {one.__struct_config__.tag: one for one in choices if isinstance(one, type(Table))}
        self.container = get_origin(self.type)
        self.item = get_args(self.type)[self.container is dict] if self.container in (tuple, dict) else None


@contextmanager
def reading[File: Table](path: Path, declared: type[File]) -> Iterator[File]:
    """Read a configuration file and yield its settings. Relative paths are resolved against the file's folder.

    Raise ConfigError if the file is invalid. A ConfigError raised inside the block also gets the file's name.
    """
    try:
        content = tomllib.loads(text_of(path.read_bytes()))
    except (OSError, UnicodeDecodeError, tomllib.TOMLDecodeError) as error:
        raise ConfigError(f"{path}: {error}") from error
    try:
        yield _read(content, declared, "", path.parent)
    except ConfigError as error:
        raise ConfigError(f"{path}: {error}") from error


def table_of[File: Table](content: dict[str, Any], declared: type[File]) -> File:
    """Validate settings given as a dictionary and return their table. Raise ConfigError if they are invalid."""
    table: File = _read(content, declared, "", Path())
    return table


def _read(value: Any, annotation: Any, key: str, folder: Path) -> Any:
    """Validate and convert one setting. TOML has no null, so None means that the file omits the setting."""
    declared = Declaration(annotation)
    if declared.tables:
        return _table({} if value is None else value, declared.tables, key, folder)
    if value is None:
        raise _mistake(key, declared.rule, None)
    items = value
    if declared.container is tuple and isinstance(value, list):
        items = [_read(one, declared.item, f"{key}[{number}]", folder) for number, one in enumerate(value)]
    elif declared.container is dict and isinstance(value, dict):
        items = {name: _read(one, declared.item, f"{key}.{name}", folder) for name, one in value.items()}
    try:
        converted = msgspec.convert(items, annotation, dec_hook=lambda _, name: folder / name)
        if declared.check is not None:
            declared.check(value)
    except msgspec.ValidationError, ValueError:
        mistake = _mistake(key, declared.rule, value, is_secret=declared.is_secret)
        if declared.type in (int, float) and isinstance(value, str) and value.replace(".", "", 1).isdecimal():
            mistake = ConfigError(f"{mistake}; remove the quotes")
        raise mistake from None
    return converted


def _table(value: Any, kinds: dict[Any, type[Table]], key: str, folder: Path) -> Table:
    if not isinstance(value, dict):
        if not all(table.is_lenient for table in kinds.values()):
            raise ConfigError(f"{key}: must be a table")
        _log.warning("%s: is ignored, because it is not a table", key)
        value = {}
    table = next((table for kind, table in kinds.items() if kind in (None, value.get("kind"))), None)
    if table is None:
        raise _mistake(f"{key}.kind", f"one of {', '.join(kinds)}", value.get("kind"))
    prefix = f"{key}." if key else ""
    known = (*table.__struct_fields__, "kind") if table.__struct_config__.tag else table.__struct_fields__
    unknown = [name for name in value if name not in known]
    if unknown and table.__struct_config__.forbid_unknown_fields:
        raise ConfigError(f"{prefix}{unknown[0]}: unknown; there are {', '.join(table.__struct_fields__)}")
    fields = [field for field in msgspec.structs.fields(table) if field.required or field.name in value]
    return table(**{one.name: _read(value.get(one.name), one.type, prefix + one.name, folder) for one in fields})


def _mistake(key: str, rule: str, value: object, *, is_secret: bool = False) -> ConfigError:
    if value is None:
        return ConfigError(f"{key}: missing, must be {rule}")
    may_hold_secret = is_secret or isinstance(value, dict | list)
    return ConfigError(f"{key}: must be {rule}" + ("" if may_hold_secret else f", is {value!r}"))
