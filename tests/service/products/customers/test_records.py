"""What was stored stays readable."""

from __future__ import annotations

import pytest

from node.service.accounts.customer_records import CUSTOMER

FIRST = b"""{"format": 1, "registration_id": "AQ==", "msisdn": "254722000001", "name": "Zawadi Mwangi", "tier": 1,
"identity": {"id_kind": "passport", "id_number": "AK123", "birth_date": "1990-12-31"}, "register_time_ns": 5,
"language": "", "agent_account": 7, "operator": "", "photo_is_missing": true}"""


def test_the_first_format_is_read_and_a_later_one_is_not_guessed_at() -> None:
    customer = CUSTOMER.decode(FIRST)
    assert (customer.identity.key("KES"), customer.agent_account) == ("KES/passport/AK123", 7)
    with pytest.raises(ValueError, match="format 2"):
        CUSTOMER.decode(FIRST.replace(b'"format": 1', b'"format": 2'))
