"""Makes synchronous gRPC calls for the commands and the console, either to the leader or to one node.

Every request carries its own ID, so it is safe to resend when its outcome is unknown. Calls raise the errors of
kibubu_client.errors. A read-only call never raises UnknownOutcomeError.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Self, TypeVar

import grpc
from google.protobuf.message_factory import GetMessageClass

from kibubu_client.attempts import MAYBE_HAPPENED, Attempts, Ending, Route, failure_of
from kibubu_client.channels import COMMAND_TO_NODE, Callee, TlsIdentity
from kibubu_client.errors import InvalidRequestError, KibubuError, NotAppliedError, UnknownOutcomeError
from kibubu_client.reasons import METADATA
from kibubu_shared.admin.access.certificates import TlsPaths, tls_paths
from kibubu_shared.admin.layout import OPERATOR, Layout, LayoutError

DEADLINE_S = 10.0
REPORT_TIMEOUT_S = 60.0  # A node ends a page after half a second, but a node of release 0.1.0 may take much longer.
_PAUSE_S, _REPORT_PAUSE_S = 0.05, 0.5
_FAR = {"grpc.min_reconnect_backoff_ms": 2_000}  # This also limits the handshake, which takes three round trips.
_ASK_ANOTHER = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.RESOURCE_EXHAUSTED, grpc.StatusCode.UNIMPLEMENTED)
# Name prefixes of read-only requests. The other `Check` requests write, because they count wrong attempts.
_READINGS = (
    "CheckCredential", "Export", "Find", "Get", "Identify", "List", "Lookup", "Preview", "Quote", "Score", "Verify",
)  # fmt: skip

Response = TypeVar("Response")
Method = Callable[[grpc.Channel], Callable[..., Response]]


class UnknownCallError(InvalidRequestError):
    """The node runs an older release, which lacks this RPC."""


class Caller:
    def __init__(
        self, addresses: Sequence[str], tls: TlsPaths, *, deadline_s: float = DEADLINE_S, is_far: bool = False,
        key: bytes = b"",
    ) -> None:  # fmt: skip
        """Create a caller.

        Set `is_far` if the servers are on other machines. Pass `key` (PEM) if the key file is encrypted.
        """
        self._options = _FAR if is_far else {}
        self._addresses = tuple(addresses)
        self._shown = TlsIdentity(tls, key)
        self._deadline_s = deadline_s
        self._channels: dict[str, grpc.Channel] = {}
        self._route = Route(self._addresses, follows_unlisted=True)
        self._reporter = ""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        for channel in self._channels.values():
            channel.close()
        self._channels.clear()

    def follow_files(self) -> None:
        """Reload the certificate files if they have changed, so that later calls of a long-lived caller use the new
        ones.
        """
        if self._shown.renew():
            self._channels = {}  # The old channels close when their last call ends.

    def channel(self, address: str, callee: Callee = COMMAND_TO_NODE) -> grpc.Channel:
        if address not in self._channels:
            callee = Callee(callee.role, {**callee.options, **self._options})
            credentials, options = self._shown.channel_credentials(), self._shown.options(callee)
            self._channels[address] = grpc.secure_channel(address, credentials, options=options)
        return self._channels[address]

    def one(
        self, address: str, method: Method[Response], request: Any, *,
        timeout_s: float = DEADLINE_S, callee: Callee = COMMAND_TO_NODE,
    ) -> Response:  # fmt: skip
        """Call one node, or another kind of server named by `callee`, once and without retries."""
        try:
            return method(self.channel(address, callee))(request, timeout=timeout_s, metadata=METADATA.get())
        except grpc.RpcError as error:
            raise _as_call_error(error, address, request) from error

    def report(self, method: Method[Response], request: Any) -> Response:
        """Read history from any node, trying followers first to spare the leader.

        The next page is requested from the node that served the previous one. After a timeout no other node is tried,
        because the first may still be working. A lagging follower refuses immediately.
        """
        end_s = time.monotonic() + self._deadline_s
        while True:
            codes = set()
            for address in self._reporters(continues=bool(request.page_token)):
                try:
                    answer = method(self.channel(address))(request, timeout=REPORT_TIMEOUT_S)
                except grpc.RpcError as raw:
                    error: Any = raw
                    self._route.address = failure_of(error).leader or self._route.address
                    if error.code() not in _ASK_ANOTHER:
                        raise _as_call_error(error, address, request) from raw
                    codes.add(error.code())
                else:
                    self._reporter = address
                    return answer
            if codes == {grpc.StatusCode.UNIMPLEMENTED}:
                raise NotAppliedError("the nodes run an older release, which has no such report: upgrade them first")
            if time.monotonic() + _REPORT_PAUSE_S >= end_s:
                raise NotAppliedError(f"no node could make the report: {error.details()}") from error
            time.sleep(_REPORT_PAUSE_S)

    def _reporters(self, *, continues: bool) -> list[str]:
        others = [address for address in self._addresses if address != self._route.address]
        return sorted([*others, self._route.address], key=lambda address: continues and address != self._reporter)

    def leader(self, method: Method[Response], request: Any, deadline_s: float | None = None) -> Response:
        """Call the leader, resending the same request until it is answered or the deadline passes."""
        deadline_s = min(deadline_s or self._deadline_s, self._deadline_s)
        attempts = Attempts(self._route, time.monotonic() + deadline_s, (_PAUSE_S, _PAUSE_S))
        unknown = False
        while True:
            address = self._route.address
            try:
                timeout_s = attempts.timeout_s(time.monotonic())
                return method(self.channel(address))(request, timeout=timeout_s, metadata=METADATA.get())
            except grpc.RpcError as error:
                failure = failure_of(error)
                ending = attempts.failed(failure, time.monotonic(), retries_denied=unknown)
                unknown = attempts.maybe_happened and not _only_reads(request)
                if ending is Ending.DEADLINE:
                    kind = UnknownOutcomeError if unknown else NotAppliedError
                    raise kind(f"no answer within {deadline_s:g} s: {error.details()}") from error
                # A newer node may already have applied it.
                if unknown and failure.code is grpc.StatusCode.UNIMPLEMENTED:
                    raise UnknownOutcomeError(str(_as_call_error(error, address, request))) from error
                if ending is not None:
                    raise _as_call_error(error, address, request) from error
            time.sleep(attempts.move_on(address, failure))


def method_for(request: Any) -> Method[Any]:
    """Return the unary RPC that the request is named after. Unlike a stub's method, it returns an untyped response."""
    name = request.DESCRIPTOR.name.removesuffix("Request")
    (service,) = (one for one in request.DESCRIPTOR.file.services_by_name.values() if name in one.methods_by_name)
    response = GetMessageClass(service.methods_by_name[name].output_type)
    path = f"/{service.full_name}/{name}"
    return lambda channel: channel.unary_unary(path, type(request).SerializeToString, response.FromString)


def ask_leader(caller: Caller, request: Any) -> Any:
    return caller.leader(method_for(request), request)


def pages(call: Callable[[Method[Any], Any], Any], request: Any) -> Iterator[Any]:
    """Yield every page of a request that has a page token. `call` is a caller's `leader` or `report`."""
    while True:
        page = call(method_for(request), request)
        yield page
        if not page.next_page_token:
            return
        request.page_token = page.next_page_token


def all_items(caller: Caller, request: Any, field: str) -> Iterator[Any]:
    """Yield the items in this field of every page that the leader returns."""
    for page in pages(caller.leader, request):
        yield from getattr(page, field)


def _only_reads(request: Any) -> bool:
    return type(request).__name__.startswith(_READINGS) or getattr(request, "validate_only", False)


def _as_call_error(error: Any, address: str, request: Any) -> KibubuError:
    code, details = error.code(), error.details()
    if failure_of(error).not_applied or (code in MAYBE_HAPPENED and _only_reads(request)):
        return NotAppliedError(f"{address}: {details}")
    if code in MAYBE_HAPPENED:
        return UnknownOutcomeError(f"{address}: {details}")
    if code is grpc.StatusCode.UNIMPLEMENTED:
        details = f"{address} runs an older release, which does not know this call: upgrade the nodes first"
        return UnknownCallError(f"unimplemented: {details}")
    return InvalidRequestError(f"{code.name.lower().replace('_', ' ')}: {details}")


def operator_tls(layout: Layout, person: str = OPERATOR) -> TlsPaths:
    """Return a person's operator certificate paths; OPERATOR means the layout's default person.

    Raises LayoutError if a remote cluster's folder has no certificate for that person.
    """
    name = layout.person if person == OPERATOR else person
    paths = tls_paths(layout.certificates, OPERATOR, name)
    if not layout.is_local and not (paths.cert.exists() and paths.key.exists()):
        raise LayoutError(
            f"{name} has no certificate and key in {layout.certificates}; `kibubu host make` gives them to the "
            "plan's `staff`"
        )
    return paths


def operator_caller(layout: Layout, person: str = OPERATOR, *, deadline_s: float = DEADLINE_S) -> Caller:
    return Caller(layout.api_addresses, operator_tls(layout, person), deadline_s=deadline_s, is_far=not layout.is_local)
