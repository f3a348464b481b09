"""How a page says no."""

from __future__ import annotations

from console.languages import N_, Sentence


class RefusedError(Exception):
    """Nothing was changed. `field`: the name of the form's field that breaks a rule."""

    def __init__(self, template: str, /, *, field: str = "", status: int = 400, **values: object) -> None:
        super().__init__(template)
        self.sentence, self.field, self.status = Sentence(template, values), field, status


def not_found() -> RefusedError:
    return RefusedError(N_("There is no such page."), status=404)


def refused_by_ledger(status_name: str) -> RefusedError:
    return RefusedError(N_("The ledger rejected the request: {rule}."), rule=status_name.replace("_", " "))
