"""Provides the calls that check a business's credential, issue access tokens and manage API keys."""

from __future__ import annotations

from kibubu.business.v1 import keys_pb2, keys_pb2_grpc
from kibubu.business.v1.common_pb2 import Credential

from kibubu_client.calls import Calls


class CredentialCalls(Calls):
    async def check_credential(
        self, credential: Credential, *, issue_token: bool = False
    ) -> keys_pb2.CheckCredentialResponse:
        request = keys_pb2.CheckCredentialRequest(credential=credential, issue_token=issue_token)
        response: keys_pb2.CheckCredentialResponse = await self._leader.call(
            keys_pb2_grpc.CredentialsServiceStub, "CheckCredential", request, self._deadline_s
        )
        return response

    async def get_key(self, key_id: str) -> keys_pb2.Key:
        """Return an API key's record, with version 0 if it does not exist. This call is for operators."""
        response: keys_pb2.GetKeyResponse = await self._leader.call(
            keys_pb2_grpc.KeysServiceStub, "GetKey", keys_pb2.GetKeyRequest(key_id=key_id), self._deadline_s
        )
        return response.key

    async def put_key(self, request: keys_pb2.PutKeyRequest) -> keys_pb2.PutKeyResponse:
        """Create or change an API key. This call is for operators."""
        response: keys_pb2.PutKeyResponse = await self._leader.call(
            keys_pb2_grpc.KeysServiceStub, "PutKey", request, self._deadline_s
        )
        return response
