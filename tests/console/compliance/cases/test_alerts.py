from concurrent.futures import ThreadPoolExecutor

import pytest
from msgspec.structs import replace

from console.compliance.cases.alerts import MONITORING, SANCTIONS, Alert, alerts_of, open_case
from console.database.tables.compliance import cases

ALERT = Alert(key="a", kind=MONITORING, rule="structuring", account=7, currency="KES", places=(1 << 40,))


def opened(records, **changes):
    with records.transaction() as db:
        return open_case(db, replace(ALERT, **changes), 5)


def test_alerts_of_one_kind_about_one_account_share_its_open_case(records):
    first = opened(records)
    assert opened(records, key="b") == first
    assert len({first, opened(records, key="c", account=8), opened(records, key="d", kind=SANCTIONS)}) == 3
    with records.reading() as db:
        assert [one.alert for one in alerts_of(db, first)] == [ALERT, replace(ALERT, key="b")]


def test_a_repeated_alert_does_not_reopen_a_closed_case_and_a_new_alert_opens_another(records):
    first = opened(records)
    with records.transaction() as db:
        db.execute(cases.update().values(status="dismissed"))
    assert opened(records) == first != opened(records, key="b")


def test_concurrent_alerts_about_one_account_open_one_case(records):
    with ThreadPoolExecutor(4) as pool:
        assert len(set(pool.map(lambda key: opened(records, key=key), "aabbccdd"))) == 1


def test_an_unknown_kind_is_refused(records):
    with pytest.raises(ValueError, match="kind: must be one of"):
        opened(records, kind="other")
