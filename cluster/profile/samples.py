"""Composes a new profile from a common head, a country's sample or the placeholders, and the fraud controls."""

from __future__ import annotations

import json
import re
import time
from pathlib import Path
from string import Template

from kibubu_client.country_clock import Clock
from kibubu_client.currencies import CURRENCIES
from kibubu_client.default_amounts import REFERENCE_AMOUNTS
from kibubu_client.operator import Operator, OperatorError, operator_of

PROFILES = Path(__file__).parents[1] / "samples" / "profiles"


def has_sample(operator: Operator) -> bool:
    exists = (PROFILES / f"{operator.country}.toml").exists()
    return exists and operator.currency == operator_of(country=operator.country).currency


def new_profile(operator: Operator, service_code: str, customer_care: str = "", reference_amount: int = 0) -> str:
    """Return the text of a profile whose tariff and protection take effect today. Raises OperatorError."""
    currency = CURRENCIES[operator.currency]
    if not (reference := reference_amount or REFERENCE_AMOUNTS.get(currency.letters)):
        raise OperatorError("reference_amount", f"the whole {currency.letters} that about USD 8 buy", "")
    own = PROFILES / (f"{operator.country}.toml" if has_sample(operator) else "placeholders.template")
    clock = Clock(operator.offset_minutes)
    midnight = clock.local(clock.midnight_ns(time.time_ns()))
    text = Template((PROFILES / "profile.template").read_text(encoding="utf-8")).substitute(
        operator.table(), reference_amount=reference, service_code=json.dumps(service_code),
        customer_care=f"customer_care = {json.dumps(customer_care)}" if customer_care else '# customer_care = "100"',
        sample=own.read_text(encoding="utf-8"), minor_per_unit=currency.minor_per_unit, midnight=midnight.isoformat(),
    )  # fmt: skip
    text = re.sub(r"(?m)^effective_date = \S+", f"effective_date = {midnight.date()}", text)
    # <5> stands for five times the reference amount, and <5 minor> for the same in minor units.
    units = {"": reference, " minor": reference * currency.minor_per_unit}
    return re.sub(r"<(\d+)( minor|)>", lambda found: f"{int(found[1]) * units[found[2]]:_}", text)
