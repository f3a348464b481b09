"""A withdrawn certificate opens nothing more, also what is open; a new one of the same name does."""

from __future__ import annotations

import datetime
import re
from pathlib import Path

import pytest
from kibubu.raft.v1 import raft_pb2

from kibubu_client import Client, InvalidRequestError, NotAppliedError, TlsFiles
from node.consensus import link_server
from node.service.settings.documents import KINDS
from node.service.settings.revoked_certificates import KIND, RefusedCertificates, refused_from
from tests.consensus.certs import Authority
from tests.consensus.test_links import Node
from tests.service.books import open_books
from tests.service.one_node import START_NS, OneNode

PUT = datetime.datetime.fromtimestamp(START_NS // 10**9, datetime.UTC)  # when the ledger's documents are put
BEFORE, AFTER = PUT - datetime.timedelta(hours=1), PUT + datetime.timedelta(seconds=1)
LATER = PUT + datetime.timedelta(days=9)


def withdraw(node: OneNode, name: str, good_from: datetime.datetime = PUT) -> None:
    body = f'"spiffe://kibubu/{name}" = {good_from.isoformat()}\n'.encode()
    node.command(put_document=raft_pb2.PutDocument(kind=KIND, key=KINDS[KIND]("", body), body=body, author="baraka"))


async def test_a_withdrawn_certificate_opens_nothing_and_its_successor_is_taken_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.outputs.feed.servicer.FEED_HEARTBEAT_S", 0.01)
    async with open_books(tmp_path) as books:
        issue, address = books.authority.issue, books.address
        paths = issue("operator", "amina", BEFORE)
        tls = TlsFiles(paths.ca, paths.cert, paths.key)
        async with Client([address], tls, deadline_s=60) as amina, Client([address], tls, deadline_s=60) as other:
            pages = aiter(other.pages())
            await anext(pages)
            withdraw(books.node, "operator/baraka")
            assert await amina.language("254712000001", "KES", deadline_s=60) == ""
            withdraw(books.node, "operator/amina", LATER)  # no date refuses what is issued after the document
            with pytest.raises(
                NotAppliedError, match="permission denied at the moment: this certificate has been revoked"
            ):
                await amina.language("254712000001", "KES", deadline_s=60)
            with pytest.raises(InvalidRequestError, match="this certificate has been revoked"):
                [page async for page in pages]
            issue("operator", "amina", AFTER)
            assert await amina.language("254712000001", "KES", deadline_s=60) == ""
            await anext(aiter(other.pages()))


def test_a_withdrawn_node_is_cut_off_until_it_has_a_new_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(link_server, "WITHDRAWN_CHECK_S", 0.01)
    authority, ledger = Authority(tmp_path), OneNode(tmp_path / "ledger")
    first = Node("a", authority.issue("node", "a"), {"a": "127.0.0.1:0", "b": "127.0.0.1:1"})
    first.transport._server._is_refused = RefusedCertificates(ledger.store)
    second = Node("b", authority.issue("node", "b", BEFORE), {"a": first.address, "b": "127.0.0.1:0"})
    first.start()
    second.start()
    second.heard.wait(lambda heard: heard.connections == [("a", True)])
    withdraw(ledger, "node/b")
    second.heard.wait(lambda heard: heard.connections == [("a", True), ("a", False)])
    authority.issue("node", "b", AFTER)
    second.heard.wait(lambda heard: heard.connections == [("a", True), ("a", False), ("a", True)])
    second.transport.stop()
    first.transport.stop()
    ledger.store.close()


@pytest.mark.parametrize(
    ("body", "rule"),
    [
        (b"x = ", "body: must be TOML"),
        (b'"operator/amina" = 2027-03-01T09:30:00Z', "must be a certificate's URI name"),
        (b'"spiffe://kibubu/operator" = 2027-03-01T09:30:00Z', "must be a certificate's URI name"),
        (b'"spiffe://kibubu/operator/amina" = 2027-03-01T09:30:00', "must be a time with a time zone"),
        (b'"spiffe://kibubu/operator/amina" = "2027-03-01T09:30:00Z"', "must be a time with a time zone"),
    ],
)
def test_a_line_that_would_refuse_nobody_is_no_document(body: bytes, rule: str) -> None:
    with pytest.raises(ValueError, match=re.escape(rule)):
        KINDS[KIND]("", body)
    with pytest.raises(ValueError, match="key: must be all"):
        KINDS[KIND]("other", b"")
    assert refused_from(b"") == {}
