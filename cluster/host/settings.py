"""Describes each service's settings, and writes configuration files with an explanation above every value.

settings.json is generated from the services' own declarations, like docs/reference/configuration.md, because the
machine that writes the files may not have the services' libraries.
"""

from __future__ import annotations

import datetime
import json
import re
import textwrap
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from cluster.host.services import Service

Values = dict[str, Any]  # Keyed by dotted name.
_WIDTH = 118
_PATHS = "a table of paths"


class Setting(NamedTuple):
    key: str
    rule: str
    default: str
    meaning: str

    @property
    def is_path(self) -> bool:
        return self.rule in ("a path", _PATHS)

    def covers(self, key: str) -> bool:
        """Return whether this setting matches a key.

        NAME matches any name, and a "for each" setting or a table of paths matches any subkey.
        """
        subkey = r"\.[\w.-]+" if self.rule == _PATHS else r"\.[\w-]+" * (" for each " in self.rule)
        return re.fullmatch(re.escape(self.key).replace("NAME", r"[\w-]+") + subkey, key, re.ASCII) is not None

    def written(self, key: str) -> str:
        """Return a matching key as TOML. The subkey of a table of paths is quoted, because it may contain dots."""
        if self.rule != _PATHS:
            return key
        *table, subkey = key.split(".", self.key.count(".") + 1)
        return ".".join([*table, json.dumps(subkey)])


@cache
def settings_of(service_name: str) -> list[Setting]:
    rows = json.loads(Path(__file__).with_name("settings.json").read_bytes())
    own = [Setting(*row) for name, *row in rows if name == service_name]
    # A table that declares no keys takes any, such as currencies or languages.
    free = [one for one in own if one.rule == "a table" and not any(key.startswith(f"{one.key}.") for key, *_ in own)]
    return [one._replace(rule="a value for each key") if one in free else one for one in own]


def setting_for(service_name: str, key: str) -> Setting | None:
    return next((setting for setting in settings_of(service_name) if setting.covers(key)), None)


def flattened(table: Mapping[str, Any], prefix: str = "") -> Values:
    values: Values = {}
    for key, value in table.items():
        values |= flattened(value, f"{prefix}{key}.") if isinstance(value, dict) else {prefix + key: value}
    return values


def is_within(key: str, table: str) -> bool:
    return key == table or key.startswith(f"{table}.")


def explained(service: Service, host: str, values: Values) -> str:
    """Return a TOML file with these values, and with the defaults of all other settings as comments."""
    own, defaults, left = [], [], dict(values)
    for setting in settings_of(service.name):
        comment = _comment(f"{setting.meaning} ({setting.rule})")
        keys = [key for key in left if setting.covers(key)]
        own += [f"{comment}{setting.written(key)} = {_toml(left.pop(key))}\n" for key in keys]
        if not keys and setting.default.startswith("`"):
            defaults.append(f"{comment}# {setting.key} = {setting.default.strip('`')}\n")
    if left:
        raise LookupError(f"{service.name} declares no setting {min(left)}")
    head = _comment(
        f"The {service.title} of {host}, made by `kibubu host make`. Change it in the plan: under "
        f"[settings.{service.name}] for all hosts, under [hosts.{host}.settings.{service.name}] for this one."
    )
    return "\n".join(
        [head, *own, "# These are left at their defaults; docs/reference/configuration.md has more.\n", *defaults]
    )


def _comment(text: str) -> str:
    return "".join(f"# {line}\n" for line in textwrap.wrap(text, _WIDTH))


def _toml(value: Any) -> str:
    """Format a TOML value on one line, which tomli_w cannot do. JSON strings, numbers and booleans are valid TOML."""
    if isinstance(value, list):
        return f"[{', '.join(map(_toml, value))}]"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_toml(key)} = {_toml(one)}" for key, one in value.items()) + "}"
    if isinstance(value, datetime.date | datetime.time):
        return value.isoformat()
    return json.dumps(value, ensure_ascii=False)
