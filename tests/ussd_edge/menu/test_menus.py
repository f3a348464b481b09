"""The main menu lists its keys in ascending order for every kind of phone."""

from __future__ import annotations

import re

import pytest

from tests.ussd_edge.phone import KES, SmallLedger, screen
from ussd_edge.catalogues import load_words
from ussd_edge.menu.answers import Profile
from ussd_edge.menu.layouts import RELEASED

PROFILES = {
    "customer": Profile(is_known=True, is_agent=False, is_business=False, has_paid=True),
    "agent": Profile(is_known=True, is_business=False),
    "business": Profile(is_known=True, is_agent=False),
    "unknown": Profile(),
    "unregistered": Profile(is_known=True, has_account=False, may_register=True),
    "first PIN due": Profile(is_known=True, has_account=False, is_first_pin_due=True),
}


@pytest.mark.parametrize("numbering", RELEASED)
@pytest.mark.parametrize("profile", PROFILES.values(), ids=PROFILES)
def test_main_menu_keys_ascend(numbering: str, profile: Profile) -> None:
    words_of = load_words(KES, layout=RELEASED[numbering])
    pages: list[str] = []
    while not pages or "\n98 More" in pages[-1]:
        pages.append(screen(["98"] * len(pages), SmallLedger(), words_of=words_of, profile=profile).text)
    keys = [int(key) for key in re.findall(r"^(\d+) ", "\n".join(pages), re.MULTILINE) if key not in ("0", "98")]
    assert len(keys) > 1
    assert keys == sorted(set(keys))
