"""Which replaced files are taken up, and that servers and callers go through a change of authority while they work."""

from __future__ import annotations

import asyncio
import datetime
import shutil
from pathlib import Path

import grpc
import pytest
from kibubu.fraud.v1 import fraud_pb2_grpc
from prometheus_client import CollectorRegistry

from fraud.config import FraudConfig
from fraud.serve import build_server
from kibubu_client import Client
from kibubu_client.channels import TO_SIDECAR, TlsIdentity
from kibubu_client.tls_source import TlsFiles, source_of
from kibubu_shared.admin.access import certificates
from kibubu_shared.admin.access.certificates import ensure_certificates, write_secret
from node.service.fraud.client import FraudClient
from node.service.rpc.metrics import NodeMetrics
from tests.consensus.test_links import Node
from tests.fraud.test_serve import SHIPPED, load_model, request
from tests.service.books import open_books
from tests.service.fraud.test_client import ROWS

HOLDERS = [("node", "a"), ("node", "b"), ("fraud", "a"), ("edge", "a")]


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    for name in ("old", "new"):
        ensure_certificates(tmp_path / name, HOLDERS)
    return tmp_path


def mounted(folder: Path, holder: str, signer: str = "old", *trusted: str) -> TlsFiles:
    """As Kubernetes does it: the files are links through one link, which is swapped."""
    mount = folder / holder
    (version := mount / "-".join([signer, *trusted])).mkdir(parents=True)
    (version / "ca").write_bytes(b"".join((folder / one / "ca.crt").read_bytes() for one in (signer, *trusted)))
    for ending in ("crt", "key"):
        shutil.copy(folder / signer / f"{holder}.{ending}", version / ending)
    (mount / "next").symlink_to(version)
    (mount / "next").replace(mount / "..data")
    for name in ("ca", "crt", "key"):
        if not (mount / name).exists():
            (mount / name).symlink_to(f"..data/{name}")
    files = TlsFiles(mount / "ca", mount / "crt", mount / "key")
    source_of(files).reload()  # as a process does each second
    return files


def test_bad_files_leave_the_former_ones_in_use_and_are_logged_once(
    folder: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    source = source_of(files := mounted(folder, "node-a"))
    good, other_ca = source.pems, (folder / "new/ca.crt").read_bytes()
    for year in (2020, 2090):
        monkeypatch.setattr(certificates, "_now", lambda year=year: datetime.datetime(year, 1, 2, tzinfo=datetime.UTC))
        ensure_certificates(folder / str(year), HOLDERS[:1])

    def pair(name: str) -> tuple[bytes, bytes]:
        return (folder / f"{name}.crt").read_bytes(), (folder / f"{name}.key").read_bytes()

    for problem, contents in {
        "tls.cert: contains no complete": (good.ca, good.cert[:300], good.key),
        "tls.key: must contain a complete": (good.ca, good.cert, b""),
        "tls.ca: ": (good.ca + other_ca[:300], good.cert, good.key),
        "does not belong": (good.ca, good.cert, pair("old/node-b")[1]),
        "expired on 2022": (good.ca, *pair("2020/node-a")),
        "not valid until 2090": (good.ca, *pair("2090/node-a")),
        "was issued to edge/a": (good.ca, *pair("old/edge-a")),
        "was issued to node/b": (good.ca, *pair("old/node-b")),
        "not signed by any CA in tls.ca": (other_ca, good.cert, good.key),
    }.items():
        caplog.clear()
        for path, content in zip((files.ca, files.cert, files.key), contents, strict=True):
            write_secret(path.resolve(), content)
        source.reload()
        source.reload()
        assert (source.pems is good, problem in source.problem, caplog.text.count(problem)) == (True, True, 1), problem
    mounted(folder, "node-a", "new")
    assert (source.pems.ca, source.problem) == (other_ca, "")


async def test_no_score_is_lost_and_a_stream_of_the_dropped_authority_ends(folder: Path) -> None:
    own, mine = mounted(folder, "fraud-a"), mounted(folder, "node-a")
    config = FraudConfig("127.0.0.1:0", "127.0.0.1:0", own.ca, own.cert, own.key, SHIPPED)
    server, _, port = build_server(config, load_model(SHIPPED), CollectorRegistry())
    await server.start()
    address, stale = f"127.0.0.1:{port}", TlsIdentity(mounted(folder, "node-b"))
    client = FraudClient(address, mine.ca, mine.cert, mine.key, 60_000, NodeMetrics(CollectorRegistry()))
    connecting = asyncio.create_task(client.keep_connected())
    async with grpc.aio.secure_channel(address, stale.channel_credentials(), stale.options(TO_SIDECAR)) as channel:
        stream = fraud_pb2_grpc.FraudServiceStub(channel).ScoreStream(wait_for_ready=True)
        for step in (("old", "new"), ("new", "old"), ("new",)):
            await stream.write(request(ROWS))
            assert (await stream.read()).decisions
            former = client._connection
            for holder in ("fraud-a", "node-a"):
                mounted(folder, holder, *step)
            while client._connection is former:
                assert await client.score(ROWS) is not None
            assert await client.score(ROWS) is not None
        await stream.write(request(ROWS))
        with pytest.raises(grpc.aio.AioRpcError, match="is no longer trusted"):
            await stream.read()
    connecting.cancel()
    await client.close()
    await server.stop(None)


def test_a_peer_of_the_dropped_authority_is_cut_off_and_one_that_changed_is_not(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.consensus.link_server.WITHDRAWN_CHECK_S", 0.01)
    first = Node("a", own := mounted(folder, "node-a", "new", "old"), {"a": "127.0.0.1:0", "b": "127.0.0.1:1"})
    second = Node("b", mounted(folder, "node-b", "old", "new"), {"a": first.address, "b": "127.0.0.1:0"})
    for node in (first, second):
        node.start()
    second.heard.wait(lambda heard: heard.connections == [("a", True)])
    mounted(folder, "node-a", "new")
    second.heard.wait(lambda heard: heard.connections[1:] == [("a", False)])
    mounted(folder, "node-b", "new", "old")
    second.heard.wait(lambda heard: heard.connections[2:] == [("a", True)])
    mounted(folder, "node-b", "new")  # an open stream is made anew, and is never reported as lost
    second.heard.wait(lambda heard: heard.connections[3:] == [("a", True)])
    assert len(source_of(own).callers()) == 1
    monkeypatch.setattr("node.consensus.transport.HANDSHAKE_S_MAX", 0.01)
    mounted(folder, "node-b", "old")  # unless the new one fails
    second.heard.wait(lambda heard: heard.connections[4:] == [("a", False)])
    for node in (first, second):
        node.transport.stop()


async def test_calls_and_the_feed_move_to_new_channels_and_the_former_ones_are_closed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("leader.RELOAD_EVERY_S", "leader.REPLACED_OPEN_S", "feed.RELOAD_EVERY_S"):
        monkeypatch.setattr(f"kibubu_client.{name}", 0)
    monkeypatch.setattr("node.outputs.feed.servicer.FEED_HEARTBEAT_S", 0.01)
    async with open_books(tmp_path) as books:
        paths = books.authority.issue("operator", "amina")
        async with Client([books.address], TlsFiles(paths.ca, paths.cert, paths.key), deadline_s=60) as client:
            pages, former = aiter(client.pages()), client._leader.channels[0]
            first = await anext(pages)
            books.authority.issue("operator", "amina")
            while former.get_state() is not grpc.ChannelConnectivity.SHUTDOWN:
                assert await client.language("254712000001", "KES", deadline_s=60) == ""
            second = await anext(pages)
            assert (second.next_position, len(second.events)) == (first.next_position, 0)
            await pages.aclose()
