"""OAuth 2.0's client credentials, and the other ways to show a key."""

from __future__ import annotations

import pytest

from api_edge import limits
from tests.api_edge.running import BUSINESS, Api

TOKEN, KEY, GRANT = "/kibubu/v1/token", "/kibubu/v1/key", {"grant_type": "client_credentials"}


async def test_a_token_counts_at_every_edge_and_ends_with_its_key(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "KEY_STALE_S", 0.0)
    (key_id, secret), (_, other_edge) = api.auth, await api.new_edge()
    grant = await api.http.post(TOKEN, data=GRANT | {"client_id": key_id, "client_secret": secret})
    assert (grant.json()["expires_in"], grant.headers["Cache-Control"]) == (3_600, "no-store")
    bearer = {"Authorization": f"Bearer {grant.json()['access_token']}"}
    ways = [{"headers": bearer}, {"auth": api.auth}, {"headers": {"X-API-Key": secret}}]
    assert [(await other_edge.get(KEY, **way)).json()["business"] for way in ways] == [BUSINESS] * 3
    assert (await api.http.post(TOKEN, data=GRANT, headers=bearer)).status_code == 401
    api.key(key_id=key_id, withdrawn=True)
    assert {(await http.get(KEY, **way)).status_code for way in ways for http in (api.http, other_edge)} == {401}


async def test_the_errors_are_those_of_oauth(api: Api) -> None:
    for form, auth, expected in (
        ({}, api.auth, (400, "invalid_request")),
        ({"grant_type": "password"}, api.auth, (400, "unsupported_grant_type")),
        (GRANT, None, (401, "invalid_client")),
        (GRANT, (api.auth[0], api.key().secret), (401, "invalid_client")),
    ):
        response = await api.http.post(TOKEN, data=form, auth=auth)
        assert (response.status_code, response.json()["error"]) == expected
