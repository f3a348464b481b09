"""This module defines how a kind of alert supplies its own evidence and decisions to the case page."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from console.compliance.cases.alerts import StoredAlert
from console.web.context import RequestContext


@dataclass(frozen=True, slots=True)
class AlertDecision:
    """A decision about one alert. The case page asks for the reason, and stores it with the decision.

    `apply` runs first, outside any transaction, and may call the ledger. It must be safe to repeat, and it raises
    RefusedError to leave the alert undecided. The reason is never sent to the ledger.
    """

    name: str
    label: str  # of the button, marked with N_
    outcome: str  # what the case shows afterwards, marked with N_
    apply: Callable[[RequestContext, StoredAlert], None]
    warning: str = ""  # if there is one, the officer must first confirm it on a page of its own


@dataclass(frozen=True, slots=True)
class AlertView:
    """`template` is included once for each alert, with the variables `stored` and `evidence`.

    A case cannot be closed until each of its alerts has one of the `decisions`, if there are any.
    """

    template: str
    evidence: Callable[[RequestContext, StoredAlert], Mapping[str, object]]
    decisions: Sequence[AlertDecision] = ()
