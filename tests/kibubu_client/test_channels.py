"""Who stands for whom: each caller takes the server that it wants and no other, and a cluster of release 0.1.0 gets
there without a stop."""

from __future__ import annotations

import asyncio
import datetime
import re
import socket
import ssl
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import grpc
import pytest

from kibubu_client import Client, TlsFiles, channels, pack_transfer
from kibubu_client.channels import Callee, TlsIdentity, server_credentials
from kibubu_shared.admin.access.certificate_authority import roles_are_proved
from kibubu_shared.admin.access.certificates import ROLES, ensure_certificates, renew, require_server_roles, tls_paths
from kibubu_shared.admin.nodes.health import proves_role
from tests.kibubu_client import released_certificates
from tests.kibubu_client.scripted import ScriptedNode

EVERY = [(role, "one") for role in ROLES]
CALLEES = {name: one for name, one in vars(channels).items() if isinstance(one, Callee)}
PROJECT = Path(channels.__file__).parent.parent


def files(folder: Path, role: str) -> TlsFiles:
    paths = tls_paths(folder, role, "one")
    return TlsFiles(paths.ca, paths.cert, paths.key)


@contextmanager
def served(credentials: grpc.ServerCredentials) -> Iterator[str]:
    """The address of a server without any service."""
    server = grpc.server(ThreadPoolExecutor(1))
    port = server.add_secure_port("127.0.0.1:0", credentials)
    server.start()
    yield f"127.0.0.1:{port}"
    server.stop(None).wait()


def is_taken(address: str, caller: TlsIdentity, callee: Callee) -> bool:
    """Whether a call gets through to that server."""
    with grpc.secure_channel(address, caller.channel_credentials(), caller.options(callee)) as channel:
        method: Callable[..., bytes] = channel.unary_unary("/a.Service/Method")
        with pytest.raises(grpc.RpcError) as caught:
            method(b"", timeout=60)
    assert caught.value.code() in (grpc.StatusCode.UNIMPLEMENTED, grpc.StatusCode.UNAVAILABLE)
    return caught.value.code() is grpc.StatusCode.UNIMPLEMENTED


@pytest.mark.parametrize("role", ROLES)
def test_each_role_is_taken_for_the_server_that_it_is_and_for_no_other(tmp_path: Path, role: str) -> None:
    ensure_certificates(tmp_path, EVERY)
    edge = TlsIdentity(files(tmp_path, "edge"))
    with served(server_credentials(files(tmp_path, role))) as address:
        taken = {name for name, callee in CALLEES.items() if is_taken(address, edge, callee)}
    assert taken == {name for name, callee in CALLEES.items() if callee.role == role}
    assert {callee.role for callee in CALLEES.values()} == {"node", "fraud"}


@pytest.mark.parametrize("demanded", [False, True])
def test_a_certificate_of_the_release_passes_for_a_server_until_roles_are_demanded(
    tmp_path: Path, demanded: bool
) -> None:
    released_certificates.make(tmp_path, EVERY)
    stolen = server_credentials(files(tmp_path, "prometheus"))
    if demanded:
        require_server_roles(tmp_path)
    edge = TlsIdentity(files(tmp_path, "edge"))
    with served(stolen) as address:
        assert {is_taken(address, edge, callee) for callee in CALLEES.values()} == {not demanded}


def shown_at(address: str, caller: TlsFiles) -> bytes:
    """The certificate that a new connection gets to see."""
    context = ssl.create_default_context(cafile=str(caller.ca))
    context.load_cert_chain(caller.cert, caller.key)
    context.set_alpn_protocols(["h2"])
    host, _, port = address.rpartition(":")
    with socket.create_connection((host, int(port))) as plain, context.wrap_socket(plain, server_hostname=host) as made:
        return made.getpeercert(binary_form=True) or b""


def test_a_server_shows_a_replaced_certificate_from_the_next_connection_on(tmp_path: Path) -> None:
    ensure_certificates(tmp_path, EVERY)
    own, edge = files(tmp_path, "node"), files(tmp_path, "edge")
    before = own.cert.read_bytes(), own.key.read_bytes()
    with served(server_credentials(own)) as address:
        seen = [shown_at(address, edge)]
        renew(tls_paths(tmp_path, "node", "one"), "node", "one", datetime.datetime.now(datetime.UTC))
        replaced = own.cert.read_bytes()
        own.cert.write_bytes(before[0])  # half of it is there: it goes on as it was
        seen.append(shown_at(address, edge))
        own.cert.write_bytes(replaced)
        seen.append(shown_at(address, edge))
    assert seen == [ssl.PEM_cert_to_DER_cert(pem.decode()) for pem in (before[0], before[0], replaced)]


def test_no_caller_and_no_server_has_credentials_or_options_of_its_own() -> None:
    of_its_own = re.compile(r"ssl_(channel|server)_credentials\(|grpc\.keepalive|ssl_target_name_override")
    packages = (
        "node",
        "kibubu_client",
        "kibubu_shared",
        "ussd_edge",
        "fraud",
        "cluster",
        "console",
        "connectors",
    )
    sources = [path for package in packages for path in (PROJECT / package).rglob("*.py")]
    found = {path.name for path in sources if of_its_own.search(path.read_text(encoding="utf-8"))}
    assert found == {"channels.py"}


async def test_a_cluster_of_the_release_takes_up_new_certificates_while_calls_go_on(tmp_path: Path) -> None:
    """The operator's steps. ScriptedNode reads its certificate once, as the release does; callers are old and new."""
    released_certificates.make(tmp_path, EVERY)
    nodes = [ScriptedNode() for _ in range(3)]
    servers = [await node.start(tls_paths(tmp_path, "node", "one")) for node in nodes]
    addresses = [node.address for node in nodes]
    old = Client(addresses, files(tmp_path, "edge"), deadline_s=60)  # what it has read, it keeps
    answered, stopping = [0], asyncio.Event()

    async def go_on(client: Client) -> None:
        while not stopping.is_set():
            await client.create_transfers(pack_transfer(answered[0] + 1, 1, 2, 5, ledger=404, code=9))
            answered[0] += 1

    async def more() -> None:
        wanted = answered[0] + 20
        while answered[0] < wanted:
            await asyncio.sleep(0)

    def proved() -> list[bool]:
        return [proves_role(address, "node", tls_paths(tmp_path, "operator", "one")) for address in addresses]

    calls = [asyncio.create_task(go_on(old))]
    await more()
    ensure_certificates(tmp_path, EVERY)  # `kibubu up`: new ones lie in their place
    assert not roles_are_proved(tmp_path)
    mixed = Client(addresses, files(tmp_path, "edge"), deadline_s=60)  # a new caller of old servers
    calls.append(asyncio.create_task(go_on(mixed)))
    await more()
    for place, node in enumerate(nodes):  # `kibubu restart --rolling`
        assert (await asyncio.to_thread(proved)) == [True] * place + [False] * (3 - place)
        await servers[place].stop(None)
        servers[place] = await node.start(tls_paths(tmp_path, "node", "one"), node.address)
        await more()
    assert all(await asyncio.to_thread(proved))
    require_server_roles(tmp_path)  # `kibubu up` again
    strict = Client(addresses, files(tmp_path, "edge"), deadline_s=60)
    calls.append(asyncio.create_task(go_on(strict)))
    await more()
    stopping.set()
    await asyncio.gather(*calls)  # none has failed
    await asyncio.gather(*(client.close() for client in (old, mixed, strict)))
    await asyncio.gather(*(server.stop(None) for server in servers))
