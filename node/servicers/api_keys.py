"""Implements CredentialsService, which authenticates API keys for edges, and KeysService, which manages the keys."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from kibubu.business.v1 import keys_pb2 as pb
from kibubu.business.v1 import keys_pb2_grpc
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger.ruleset import ATOMIC_GROUPS, SAFEGUARDS
from node.ledger.statuses import CommandStatus
from node.outputs.callbacks.records import ONE_URL_FOR_BOTH, REGISTRATION, first_salts, has_one_url
from node.payments.kinds import MERCHANT_KEYS
from node.service.api_keys import changes
from node.service.api_keys.keys import (
    API_KEY,
    BUSINESS_ACCOUNT,
    KEY_ID_FORM,
    KEYS_PAGE,
    TOKEN_LIFETIME_S,
    ApiKey,
    Keys,
    StoredKey,
)
from node.service.approvals.maker_checker_rules import MakerCheckerRules
from node.service.approvals.proposals import Proposals
from node.service.rpc.admission import Admission
from node.service.rpc.auth import person_of, role_of
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import Guard, Servicer, leader_only
from node.service.rpc.raft_waits import ReadBarrier
from node.service.rpc.roles import BUSINESS, OPERATIONS
from node.storage.books.ledger_store import LedgerStore

_CHANGED_MEANWHILE = "version: somebody else has changed this record since you read it; read it again and retry"


class CredentialsServicer(Servicer, keys_pb2_grpc.CredentialsServiceServicer):
    def __init__(self, keys: Keys, barrier: ReadBarrier, guard: Guard) -> None:
        self._keys, self._barrier, self._guard = keys, barrier, guard

    async def CheckCredential(self, request: pb.CheckCredentialRequest, context: Any) -> pb.CheckCredentialResponse:
        await self._barrier()
        key = self._keys.check(request.credential)
        if key is None or not request.issue_token:
            return pb.CheckCredentialResponse(key=key.message if key else None)
        if request.credential.token:
            return pb.CheckCredentialResponse()
        token = self._keys.new_token(key.key_id, request.credential.secret)
        return pb.CheckCredentialResponse(key=key.message, token=token, token_lifetime_s=TOKEN_LIFETIME_S)


class KeysServicer(Servicer, keys_pb2_grpc.KeysServiceServicer):
    def __init__(
        self, keys: Keys, store: LedgerStore, admission: Admission, barrier: ReadBarrier, guard: Guard,
        time_ns: Callable[[], int],
    ) -> None:  # fmt: skip
        self._keys, self._store, self._admission = keys, store, admission
        self._barrier, self._guard = barrier, guard
        self._approval_rules = MakerCheckerRules(store)
        self._proposals = Proposals(store, admission, time_ns)

    @leader_only
    async def PutKey(self, request: pb.PutKeyRequest, context: Any) -> pb.PutKeyResponse:
        await self._barrier()
        key_id, author, proposal_id = request.key.key_id, person_of(context.auth_context()), ""
        own, record = self._own_key(request, context), self._keys.record(key_id)
        before, version = (record.value, record.version) if record else (None, 0)
        after = self._key_after(request, before, author, own)
        if after != before:
            if request.key.version != version:
                raise InvalidRequestError(
                    _CHANGED_MEANWHILE if request.key.version else "key_id: a key with this ID already exists"
                )
            command = API_KEY.put(key_id, after, author=author, replaces_version=version)
            role = role_of(context.auth_context())
            needs_two = self._approval_rules.of_api_key() or role in (OPERATIONS, BUSINESS)
            is_faster = before is not None and after.requests_per_s_max > before.requests_per_s_max
            widens = changes.widens_key(before, after) or (own is not None and is_faster)
            waits = needs_two and widens
            if after.withdrawn:
                proposal_id = await self._write_or_propose(command, waits=waits)
            else:
                salts = [] if before else await first_salts(self._store, self._keys.key_ring, after.business)
                proposal_id = await self._write_with_claims(command, after, salts, waits=waits)
        return pb.PutKeyResponse(key=self._described(key_id), proposal_id=proposal_id)

    def _key_after(
        self, request: pb.PutKeyRequest, before: StoredKey | None, author: str, own: ApiKey | None
    ) -> StoredKey:
        if own is not None and before is not None:
            changes.check_power(own, before)  # This comes first, because other errors would reveal whose key it is.
        after = changes.key_after(self._store, request, before, author)
        if own is None:
            return after
        changes.check_power(own, after)
        if before is not None and after.secret_hash == before.secret_hash:
            return after
        makers = (*after.secret_makers, *sorted(self._keys.secret_holders(own.key_id)))
        return replace(after, secret_makers=tuple(dict.fromkeys(makers)))

    async def GetKey(self, request: pb.GetKeyRequest, context: Any) -> pb.GetKeyResponse:
        await self._barrier()
        return pb.GetKeyResponse(key=self._described(request.key_id))

    async def ListKeys(self, request: pb.ListKeysRequest, context: Any) -> pb.ListKeysResponse:
        if request.page_token and not KEY_ID_FORM.fullmatch(request.page_token):
            raise InvalidRequestError("page_token: must be the next_page_token of an earlier response")
        await self._barrier()
        page = API_KEY.page(self._store, request.page_token, KEYS_PAGE)
        own = self._own_key(request, context)
        wanted = (one for one in page if request.business in ("", one.value.business))
        visible = (one for one in wanted if own is None or changes.is_within(one.value, own))
        return pb.ListKeysResponse(
            keys=map(self._keys.described, visible), next_page_token=page[-1].key if len(page) == KEYS_PAGE else ""
        )

    @leader_only
    async def PutBusinessAccount(
        self, request: pb.PutBusinessAccountRequest, context: Any
    ) -> pb.PutBusinessAccountResponse:
        await self._barrier()
        account = changes.bound_account(self._store, request.account)
        record = BUSINESS_ACCOUNT.newest(self._store, account.account_number)
        before, version = (record.value, record.version) if record else (None, 0)
        after, proposal_id = changes.account_after(account, request, before), ""
        if after != before:
            if before is None or before.business != after.business:
                await self._write(await first_salts(self._store, self._keys.key_ring, after.business))
            author = person_of(context.auth_context())
            command = BUSINESS_ACCOUNT.put(account.account_number, after, author=author, replaces_version=version)
            waits = self._approval_rules.of_api_key() and changes.widens_account(before, after)
            proposal_id = await self._write_or_propose(command, waits=waits)
        return pb.PutBusinessAccountResponse(business=after.business, proposal_id=proposal_id)

    async def GetBusinessAccount(
        self, request: pb.GetBusinessAccountRequest, context: Any
    ) -> pb.GetBusinessAccountResponse:
        await self._barrier()
        return pb.GetBusinessAccountResponse(business=self._keys.business_of(request.account_number))

    @leader_only
    async def SetValidation(self, request: pb.SetValidationRequest, context: Any) -> pb.SetValidationResponse:
        await self._barrier()
        account = changes.bound_account(self._store, request.account)
        number = account.account_number
        record = BUSINESS_ACCOUNT.newest(self._store, number)
        if record is None or account.kind not in MERCHANT_KEYS:
            raise InvalidRequestError("account: must be a till or paybill that belongs to a business with a key")
        before, registration = record.value, REGISTRATION.read_or_empty(self._store, number)
        if request.is_on and registration.business == before.business and has_one_url(registration):
            raise InvalidRequestError(f"validation_url: {ONE_URL_FOR_BOTH}; the business must register another")
        if before.has_validation != request.is_on:
            after, author = replace(before, has_validation=request.is_on), person_of(context.auth_context())
            await self._write([BUSINESS_ACCOUNT.put(number, after, author=author, replaces_version=record.version)])
        return pb.SetValidationResponse(business=before.business)

    def _own_key(self, request: pb.PutKeyRequest | pb.ListKeysRequest, context: Any) -> ApiKey | None:
        """Return the caller's own API key if the caller is a business user, or None if it is the operator's staff."""
        if role_of(context.auth_context()) != BUSINESS:
            return None
        own = self._keys.check(request.credential)
        if own is None:
            raise InvalidRequestError("credential: is wrong or expired, or its API key has been revoked")
        return own

    def _described(self, key_id: str) -> pb.Key | None:
        record = self._keys.record(key_id)
        return self._keys.described(record) if record is not None else None

    async def _write_with_claims(
        self, command: raft_pb2.Command, key: StoredKey, salts: Sequence[raft_pb2.Command], *, waits: bool
    ) -> str:
        """Claim the key's secret and accounts, and otherwise work like `_write_or_propose`."""
        key_id, author = command.put_document.key, command.put_document.author
        await changes.wait_for_rivals(self._admission, changes.claims_for(self._store, key_id, key, author))
        if API_KEY.read(self._store, key_id) == key:  # An earlier attempt stored the key during the wait.
            return ""
        claims = [*changes.claims_for(self._store, key_id, key, author)]
        if claims and not waits and self._store.rules >= ATOMIC_GROUPS:
            await self._write([*salts, *map(changes.with_new_id, (*claims, command))], is_atomic=True)
            return ""
        # The approval makes a proposal's claims, except during an upgrade: an older leader would not.
        await self._write(salts if waits and self._store.rules >= SAFEGUARDS else [*salts, *claims])
        return await self._write_or_propose(command, waits=waits)

    async def _write_or_propose(self, command: raft_pb2.Command, *, waits: bool) -> str:
        """Log the command, or if `waits` is set, propose it for approval. Return the proposal's ID, or ""."""
        proposal_id = ""
        if waits:
            proposal_id, command = self._proposals.proposing(command.put_document.author, [command])
            earlier = self._proposals.find(proposal_id)
            if earlier is not None and earlier.decision is not None:
                raise InvalidRequestError(
                    f"{earlier.decision.author} has already decided this change: proposal {proposal_id}"
                )
        await self._write([command])
        return proposal_id

    async def _write(self, commands: Sequence[raft_pb2.Command], *, is_atomic: bool = False) -> None:
        groups = [(len(commands), 0)] if is_atomic else []
        for outcome in (await self._admission.submit(commands=commands, groups=groups)).commands if commands else ():
            if outcome.status == CommandStatus.DOCUMENT_VERSION_DIFFERS:
                raise InvalidRequestError(_CHANGED_MEANWHILE)
            # EXISTS answers a retry. With GROUP_FAILED, another member's status names the cause.
            if outcome.status not in (CommandStatus.OK, CommandStatus.EXISTS, CommandStatus.GROUP_FAILED):
                raise InvalidRequestError(
                    f"the ledger refused the change: {CommandStatus(outcome.status).name.lower()}"
                )
