"""Declares the `[operator]` table, which every process's configuration file and the command's cluster.toml accept."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from msgspec import field

from kibubu_client.operator import OperatorError, operator_of, use_operator
from kibubu_shared.process.config import ConfigError, Table, reading


class OperatorTable(Table, frozen=True, forbid_unknown_fields=True):
    brand: Annotated[str, "The name that customers and staff see. The default is Kibubu."] = ""
    country: Annotated[
        str, "The ISO 3166 code of the country whose phone numbers and number format apply. By default, the currency's."
    ] = ""
    currency: Annotated[str, "The ISO 4217 code of the home currency. By default, the country's."] = ""
    time_zone: Annotated[
        str, "A zone without daylight saving time, or an offset such as `UTC+02:00`. By default, the country's."
    ] = ""
    reference_amounts: Annotated[
        dict[str, int],
        "For each currency, the whole units that are worth about USD 8, as in `{ETB = 1200}`. All default amounts are"
        " scaled by it.",
    ] = field(default_factory=dict)

    def apply(self) -> None:
        """Make this the operator of the process, unless the table is empty. Raise ConfigError if it is invalid."""
        try:
            if self != OperatorTable():
                use_operator(
                    operator_of(self.brand, self.country, self.currency, self.time_zone, self.reference_amounts)
                )
        except OperatorError as error:
            raise ConfigError(f"operator.{error}") from None


class _AnyFile(Table, frozen=True):
    operator: OperatorTable = OperatorTable()


def apply_operator_in(path: Path) -> None:
    """Apply the `[operator]` table of another process's configuration file. Raise ConfigError if it is invalid."""
    with reading(path, _AnyFile) as file:
        file.operator.apply()
