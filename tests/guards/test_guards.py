"""The cells of docs/reference/guards.md that say "test": one function for each guard, run through each entry point.

Every test first pays successfully between the same two accounts. So a later payment that moves nothing was stopped by
what the test changed, and not by a mistake in how the entry point is called."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from tests.cluster.phone import avoid_midnight
from tests.guards.entry_points import ENTRY_POINTS, REFERENCE, Attempt
from tests.guards.scene import OPENING_SHILLINGS, Scene
from tests.guards.table import entry_points_tested_by

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(300)]
BASIC_TIER, PAYMENT_MAX_SHILLINGS, BALANCE_MAX_SHILLINGS = 2, 5_000, 20_000  # of cluster/samples/tiers.toml


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    metafunc.parametrize("entry_point", entry_points_tested_by(metafunc.function.__name__))


class Route:
    """The payer and the payee of a scene, and the entry point between them."""

    def __init__(self, scene: Scene, entry_point: str) -> None:
        self._scene, (self._pay, is_from_customer) = scene, ENTRY_POINTS[entry_point]
        self.payer, self.payee = (scene.phone, scene.business) if is_from_customer else (scene.business, scene.phone)

    def pays(self, attempt: Attempt) -> str:
        """Asserts that the amount leaves the payer once, with at most a fee on top, and returns what was shown."""
        paid_minor, told = self._try(attempt)
        assert attempt.shillings * 100 <= paid_minor < attempt.shillings * 200, told
        return told

    def moves_nothing(self, attempt: Attempt) -> None:
        paid_minor, told = self._try(attempt)
        assert paid_minor == 0, told

    def _try(self, attempt: Attempt) -> tuple[int, str]:
        before_minor = self._scene.balance_minor(self.payer)
        told = self._pay(self._scene, attempt)
        return before_minor - self._scene.balance_minor(self.payer), told


@pytest.fixture
def route(scene: Scene, entry_point: str) -> Route:
    return Route(scene, entry_point)


def test_pin_or_right(route: Route) -> None:
    route.pays(Attempt(200))
    route.moves_nothing(Attempt(300, is_authorised=False))


def test_payer_frozen(scene: Scene, route: Route) -> None:
    route.pays(Attempt(200))
    scene.kibubu("account", "freeze", route.payer)
    route.moves_nothing(Attempt(300))


def test_payee_frozen(scene: Scene, route: Route) -> None:
    route.pays(Attempt(200))
    scene.kibubu("account", "freeze", route.payee)
    route.moves_nothing(Attempt(300))


def test_payer_blocked(scene: Scene, route: Route) -> None:
    route.pays(Attempt(200))
    scene.kibubu("account", "block", route.payer)
    route.moves_nothing(Attempt(300))


def test_payee_closed(scene: Scene, route: Route) -> None:
    route.pays(Attempt(200))
    left = f"{scene.balance_minor(route.payee) / 100:.2f}"
    scene.kibubu("--reason", "Closing", "transfer", route.payee, route.payer, left, "--yes")
    scene.kibubu("account", "close", route.payee, "--yes")
    route.moves_nothing(Attempt(300))


def test_kyc_limit(scene: Scene, route: Route) -> None:
    route.pays(Attempt(PAYMENT_MAX_SHILLINGS + 1))
    scene.kibubu("account", "tier", route.payer, BASIC_TIER)
    route.moves_nothing(Attempt(PAYMENT_MAX_SHILLINGS + 2))


def test_balance_cap(scene: Scene, route: Route) -> None:
    scene.kibubu("account", "tier", route.payee, BASIC_TIER)
    route.pays(Attempt(BALANCE_MAX_SHILLINGS - OPENING_SHILLINGS - 100))
    route.moves_nothing(Attempt(300))


def test_fraud_check(scene: Scene, route: Route) -> None:
    route.pays(Attempt(200))
    rules = scene.folder / "rules.toml"
    rules.write_text(f'[[lists]]\nmsisdn = "{scene.phone}"\nverdict = "refuse"\nuntil = 2200-01-01\n', encoding="utf-8")
    scene.kibubu("document", "put", "fraud_rules", rules, "--yes")
    route.moves_nothing(Attempt(300))


def test_swap_allowance(scene: Scene, route: Route) -> None:
    terms = scene.folder / "protection.toml"
    terms.write_text(
        f'currency = "KES"\neffective = {datetime.now(UTC):%FT%TZ}\nswap_allowance_minor = 45_000', "utf-8"
    )
    scene.kibubu("document", "put", "protection", terms, "--yes")
    scene.kibubu("account", "sim-swap", route.payer)
    route.pays(Attempt(200))
    route.moves_nothing(Attempt(300))


def test_idempotency(route: Route) -> None:
    avoid_midnight()  # The console's batch IDs contain the date.
    route.pays(attempt := Attempt(200))
    route.moves_nothing(attempt)


def test_repeat_rule(scene: Scene, route: Route) -> None:
    scene.kibubu("repeat-rule", scene.business, 10)
    route.pays(Attempt(200))
    route.moves_nothing(Attempt(200, confirms_repeat=False))


def test_duplicate_rows(scene: Scene, route: Route, entry_point: str) -> None:
    """An entry point may refuse the whole batch, or only the second row."""
    route.pays(Attempt(200))
    before_minor = scene.balance_minor(route.payee)
    ENTRY_POINTS[entry_point].pay(scene, Attempt(300, rows=2))
    assert scene.balance_minor(route.payee) - before_minor in (0, 30_000)


def test_second_approver(scene: Scene, route: Route, entry_point: str) -> None:
    scene.kibubu("api", "account", scene.business, "--business", scene.business_name, "--approval-above", 100, "--yes")
    if entry_point in ("console bulk", "CLI bulk"):
        # Every batch of the staff needs two of them, but they cannot approve on behalf of the business.
        route.pays(Attempt(80))
        route.moves_nothing(Attempt(90, has_second_person=False))
        route.moves_nothing(Attempt(200))
    else:
        route.pays(Attempt(200))
        route.moves_nothing(Attempt(300, has_second_person=False))


def test_reference_shown(route: Route) -> None:
    assert REFERENCE in route.pays(Attempt(200))
