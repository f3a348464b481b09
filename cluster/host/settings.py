"""What each service's settings mean, and a configuration file that says so above every value.

settings.json is made from the services' own declarations, as docs/reference/configuration.md is, because the
machine that makes the files need not have the services' libraries.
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

Values = dict[str, Any]  # by dotted key
_WIDTH = 118


class Setting(NamedTuple):
    key: str
    rule: str
    default: str
    meaning: str

    def covers(self, key: str) -> bool:
        """NAME stands for any name, and a setting that holds something "for each" has keys of the operator's."""
        pattern = re.escape(self.key).replace("NAME", r"[\w-]+") + r"\.[\w-]+" * (" for each " in self.rule)
        return re.fullmatch(pattern, key, re.ASCII) is not None


@cache
def settings_of(service_name: str) -> list[Setting]:
    rows = json.loads(Path(__file__).with_name("settings.json").read_bytes())
    return [Setting(*row) for name, *row in rows if name == service_name]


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
    """The values, and as comments the defaults of all other settings."""
    own, defaults, left = [], [], dict(values)
    for setting in settings_of(service.name):
        comment = _comment(f"{setting.meaning} ({setting.rule})")
        keys = [key for key in left if setting.covers(key)]
        own += [f"{comment}{key} = {_toml(left.pop(key))}\n" for key in keys]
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
    """On one line, which tomli_w does not offer. JSON's texts, numbers and truth values are TOML's too."""
    if isinstance(value, list):
        return f"[{', '.join(map(_toml, value))}]"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_toml(key)} = {_toml(one)}" for key, one in value.items()) + "}"
    if isinstance(value, datetime.date | datetime.time):
        return value.isoformat()
    return json.dumps(value, ensure_ascii=False)
