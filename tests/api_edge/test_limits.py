"""The maxima that stand beside single routes, at each and one above."""

import json

import pytest

from api_edge.dialects.gsma.formats import MILLISECOND_NS, time_ns_of
from api_edge.dialects.gsma.resources.batches import BATCH_BYTES_MAX, BATCH_VALUES_MAX
from api_edge.own import approvals, callbacks
from tests.api_edge.dialects.gsma.caller import BASE


@pytest.mark.parametrize(
    ("path", "field", "most", "status"),
    [
        ("/approvals?limit=", "limit", approvals.PAGE_MAX, 200),
        ("/approvals?offset=", "offset", approvals.OFFSET_MAX, 200),
        ("/deliveries?limit=", "limit", callbacks.PAGE_MAX, 200),
        ("/deliveries?after=", "after", callbacks.NUMBER_MAX, 200),
        ("/deliveries/", "number", callbacks.NUMBER_MAX, 404),
    ],
)
async def test_the_node_takes_the_largest_number_that_the_edge_lets_through(api, path, field, most, status):
    at, above = [await api.http.get(f"/kibubu/v1{path}{number}", auth=api.auth) for number in (most, most + 1)]
    assert at.status_code == status, at.text
    assert (above.status_code, above.json()["field"]) == (400, field)


@pytest.mark.parametrize(
    ("most", "body_of"),
    [
        (BATCH_BYTES_MAX, lambda size: "{}".ljust(size)),
        (BATCH_VALUES_MAX, lambda values: json.dumps({"unknown": [0] * (values - 2)})),
    ],
    ids=["bytes", "values"],
)
async def test_the_body_of_a_batch(api, most, body_of):
    """One that is read at all is found to lack its transactions."""
    path, headers = f"{BASE}/batchtransactions", {"Content-Type": "application/json"}
    at, above = [
        await api.http.post(path, content=body_of(n), headers=headers, auth=api.auth) for n in (most, most + 1)
    ]
    assert (at.status_code, "transactions" in at.text, str(most) in at.text) == (400, True, False)
    assert (above.status_code, str(most) in above.text) == (400, True)


def test_a_moment_beyond_the_ledgers_times_becomes_the_last_whose_millisecond_fits():
    assert time_ns_of("2262-04-11T23:47:16.853775Z") == 9_223_372_036_853_775_000
    for beyond in ("2262-04-11T23:47:16.853776Z", "9999-12-31T23:59:59Z"):
        assert time_ns_of(beyond) + MILLISECOND_NS == 2**63 - 1
