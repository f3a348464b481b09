"""Nodes that answer as a test tells them to, for what a real one does only by accident."""

from __future__ import annotations

import asyncio

from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.keys_pb2 import CheckCredentialResponse, Key
from kibubu.business.v1.operations_pb2 import Answer, Submission


class ScriptedClient:
    def __init__(self, requests_per_s_max: int = 1_000_000) -> None:
        self.keys = {name: Key(key_id=name, requests_per_s_max=requests_per_s_max) for name in ("right", "other")}
        self.checks = 0
        self.failure: Exception | None = None

    async def check_credential(self, credential: Credential, *, issue_token: bool = False) -> CheckCredentialResponse:
        self.checks += 1
        await asyncio.sleep(0)
        if self.failure is not None:
            raise self.failure
        return CheckCredentialResponse(key=self.keys.get(credential.secret))

    async def submit_operation(self, submission: Submission) -> Answer:
        return Answer()

    def skip_older_nodes(self) -> None:
        pass

    async def close(self) -> None:
        pass
