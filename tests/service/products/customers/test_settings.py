"""The operator's document is refused with field and rule."""

from __future__ import annotations

import pytest

from cluster.setup.demo import TIERS_FILE
from node.ledger.tiers import Tiers, parse_tiers
from node.service.accounts.customer_settings import check_document, check_tiers, settings_from
from tests.service.products.customers.counter import SETTINGS


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        (b'"KES"', b"KES", "body: must be TOML"),
        (b'"KES"', b'"NGN"', "tier_by_id.national_id: there is no tier 1 in NGN"),
        (b"wait_h = 24", b"wait_h = 721", "pin_reset_wait_h: must be 0 to 720"),
        (b"wait_h", b"wait_s", "pin_reset_wait_s: unknown"),
        (b"passport = 2", b"passport = 0", "tier_by_id.passport: must be 1 to 63"),
        (b"passport = 2", b"pasport = 2", "tier_by_id.pasport: unknown"),
        (b"national_id = 1\npassport = 2", b"", "self_registration_tier: requires at least one kind of ID"),
        (b"tier = 2", b"tier = 1", "self_registration_tier: must be the lowest"),
    ],
)
def test_mistakes(old: bytes, new: bytes, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        check_tiers(settings_from(SETTINGS.replace(old, new)), parse_tiers(TIERS_FILE.read_bytes(), Tiers()))


def test_it_is_filed_under_its_currency() -> None:
    assert check_document("", SETTINGS) == "KES"
    with pytest.raises(ValueError, match="key: "):
        check_document("UGX", SETTINGS)
