"""This module defines the error with which a page refuses a request."""

from __future__ import annotations

from console.languages import N_, Sentence


class RefusedError(Exception):
    """The request was refused, and nothing was changed. `field` names the invalid form field, if there is one."""

    def __init__(self, template: str, /, *, field: str = "", status: int = 400, **values: object) -> None:
        super().__init__(template)
        self.sentence, self.field, self.status = Sentence(template, values), field, status


def not_found() -> RefusedError:
    return RefusedError(N_("There is no such page."), status=404)


def already_decided(*, status: int = 400) -> RefusedError:
    return RefusedError(N_("This has already been decided. Nothing was changed."), status=status)


def refused_by_ledger(status_name: str) -> RefusedError:
    return RefusedError(N_("The ledger rejected the request: {rule}."), rule=status_name.replace("_", " "))
