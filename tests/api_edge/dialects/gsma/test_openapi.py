"""Requests that schemathesis generates from the document, valid and invalid, meet no fault and get only answers that
the document allows. GSMA_EXAMPLES and GSMA_SEED widen the run, and GSMA_SPECIFICATION names GSMA's own file to use."""

from __future__ import annotations

import asyncio
import os
import socket
from collections import Counter
from pathlib import Path
from typing import Any
from uuid import uuid4

import hypothesis
import pytest
from hypothesis import strategies as st

from api_edge.callback_addresses import AddressRules
from api_edge.dialects.gsma.interface import ENDPOINTS
from api_edge.request import EdgeSettings
from tests.api_edge.dialects.gsma.caller import BASE, Caller, ids, validator
from tests.api_edge.running import Api, running_api

EXAMPLES, SEED = int(os.environ.get("GSMA_EXAMPLES", "4")), int(os.environ.get("GSMA_SEED", "1"))
_GENERATING = hypothesis.settings(
    max_examples=EXAMPLES, deadline=None, database=None, phases=[hypothesis.Phase.generate],
    suppress_health_check=list(hypothesis.HealthCheck),
)  # fmt: skip


async def test_the_document_has_every_operation_and_valid_examples(api: Api) -> None:
    document = (await api.http.get("/openapi/gsma.json")).json()
    for name, endpoint in ENDPOINTS.items():
        operation = document["paths"][endpoint.path][endpoint.method.lower()]
        assert (operation["operationId"], bool(operation["summary"])) == (name, True)
        if endpoint.method == "POST":
            validator(endpoint.request).validate(operation["requestBody"]["content"]["application/json"]["example"])


@pytest.mark.long
@pytest.mark.timeout(3_600)
async def test_generated_requests_get_answers_of_the_specification(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    import schemathesis  # it takes a second to import

    resolved, resolve = [], socket.getaddrinfo

    def only_loopback(host: str, *rest: Any, **options: Any) -> Any:
        if host != "127.0.0.1":
            resolved.append(host)
            raise socket.gaierror
        return resolve(host, *rest, **options)

    monkeypatch.setattr(socket, "getaddrinfo", only_loopback)
    # The edge may call back one host only, which no generated address can have.
    async with running_api(tmp_path, EdgeSettings(AddressRules(only_hosts=(f"{uuid4()}.invalid",)))) as api:
        document, original = (await api.http.get("/openapi/gsma.json")).json(), os.environ.get("GSMA_SPECIFICATION")
        del document["security"]  # every request shows the test's own key
        schema = schemathesis.openapi.from_path(original) if original else schemathesis.openapi.from_dict(document)
        fuzzer = Fuzzer(Caller(api), await api.listen())
        for endpoint in ENDPOINTS.values():
            for mode in schemathesis.GenerationMode:
                await asyncio.to_thread(fuzzer.run, schema[endpoint.path][endpoint.method], mode)
    print(f"seed {SEED}: {dict(fuzzer.statuses)}")
    assert not resolved
    assert fuzzer.statuses.keys() >= {200, 202, 400, 404}


class Fuzzer:
    def __init__(self, gsma: Caller, url: str) -> None:
        self.statuses = Counter[int]()
        self._gsma, self._api, self._url, self._loop = gsma, gsma.api, url + BASE, asyncio.get_running_loop()

    def run(self, operation: Any, mode: Any) -> None:
        @hypothesis.seed(SEED)
        @_GENERATING
        @hypothesis.given(operation.as_strategy(generation_mode=mode), st.booleans())
        def send(case: Any, stays_as_generated: bool) -> None:
            if mode.value == "positive" and not stays_as_generated:
                self._name_real_accounts(case)
            self._send(case)

        # Invalid requests are dear to generate, and the two forms of an account's path share all but that form.
        is_twin = "{identifier}/" in operation.path and "GSMA_EXAMPLES" not in os.environ
        can_be_invalid = operation.path not in ("/heartbeat", "/accounts/balance")
        if mode.value == "positive" or (can_be_invalid and not is_twin):
            send()

    def _name_real_accounts(self, case: Any) -> None:
        """Else hardly a request would get past the look-up of its account."""
        party = self._api.customer if case.method == "POST" else self._api.shop
        key, value = ids(party)[0].values()
        real = {
            "accountId": f"{key}@{value}", "identifierType": key, "identifier": value, "identityId": "1",
            "debitParty": ids(self._api.shop), "creditParty": ids(self._api.customer), "currency": "KES",
            "requestCurrency": "KES",
        }  # fmt: skip
        for members in (case.path_parameters, case.body):
            if isinstance(members, dict):
                members.update({name: real[name] for name in members.keys() & real.keys()})
        case.headers = {"X-CorrelationID": str(uuid4())}

    def _send(self, case: Any) -> None:
        from schemathesis.specs.openapi import checks

        response = case.call(base_url=self._url, auth=self._api.auth, timeout=60, allow_redirects=False)
        self.statuses[response.status_code] += 1
        assert response.status_code < 500, response.text
        wanted = [checks.status_code_conformance, checks.content_type_conformance, checks.response_headers_conformance]
        endpoint = ENDPOINTS[case.operation.definition.raw["operationId"]]
        # GSMA's own file gives some lists the schema of one item.
        is_misprinted = "limit" in endpoint.parameters and "items" not in (endpoint.response or {})
        if not (is_misprinted and response.status_code == 200 and "GSMA_SPECIFICATION" in os.environ):
            wanted.append(checks.response_schema_conformance)
        case.validate_response(response, checks=wanted)
        if response.status_code == 202:
            follow = self._follow(response.json(), case.headers.get("X-CorrelationID") if case.method == "POST" else "")
            asyncio.run_coroutine_threadsafe(follow, self._loop).result()

    async def _follow(self, first: dict[str, Any], correlation_id: str | None) -> None:
        """What has been accepted can be read, and echoes nothing invalid."""
        state = await self._gsma.state(first)
        assert state.get("error", {}).get("errorCategory") != "internal", state
        if correlation_id:
            await self._gsma.get((await self._gsma.get(f"/responses/{correlation_id}"))["link"])
