"""The key behind all PINs: long enough, and for the node's eyes alone."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from kibubu.raft.v1 import raft_pb2

from node.consensus.contract import LogEntry
from node.ledger.entry import encode_entry
from node.service.config import load_config
from node.service.settings.key_checks import KEY, REPLACES_LOST, PinKeyCheck, PinKeyRunner, fingerprint_of
from node.service.settings.key_files import KeyFileError, read_keys
from node.service.settings.key_ring import PIN_KEY_FINGERPRINT
from node.wiring import Node
from tests.consensus.certs import Authority
from tests.service.leader import Leader
from tests.service.one_node import PIN_KEY, START_NS, OneNode


def key_file(folder: Path, content: bytes, mode: int) -> Path:
    path = folder / "pin.key"
    path.write_bytes(content)
    path.chmod(mode)
    return path


@pytest.mark.parametrize("mode", [0o400, 0o600])
def test_a_key_of_its_owner_is_read(tmp_path: Path, mode: int) -> None:
    assert read_keys(key_file(tmp_path, b"k" * 32, mode)) == (b"k" * 32,)


@pytest.mark.parametrize("mode", [0o440, 0o404, 0o644, 0o420, 0o401])
def test_a_key_that_others_may_read_is_refused(tmp_path: Path, mode: int) -> None:
    with pytest.raises(KeyFileError, match=rf"pin\.key_file: .* is accessible to other users \(mode {mode:o}\)"):
        read_keys(key_file(tmp_path, b"k" * 32, mode))


@pytest.mark.parametrize("size", [0, 31])
def test_a_short_key_is_refused_and_not_shown(tmp_path: Path, size: int) -> None:
    with pytest.raises(KeyFileError, match=f"has {size} bytes, at least 32 are needed") as caught:
        read_keys(key_file(tmp_path, b"Q" * size, 0o400))
    assert "QQ" not in str(caught.value)


def test_a_missing_key_is_named(tmp_path: Path) -> None:
    with pytest.raises(KeyFileError, match=r"pin\.key_file: .*none"):
        read_keys(tmp_path / "none")


# Whether it is the key of this cluster

OTHER_KEY = b"o" * 32


def watch(node: OneNode, key: bytes, folder: Path) -> PinKeyCheck:
    return PinKeyCheck(node.store, key, folder / "pin.key")


def runner(node: OneNode, watched: PinKeyCheck, leader: Leader, *, all_same: bool = True) -> PinKeyRunner:
    return PinKeyRunner(
        node, node.store, leader.admission, watched, lambda _: all_same, lambda: leader.pipeline.processor.pin_was_right
    )


def written(node: OneNode) -> list[bytes]:
    return [one.body for one in node.store.document_versions(PIN_KEY_FINGERPRINT.name, KEY)]


async def test_a_new_cluster_writes_down_its_key_and_knows_another_one(node: OneNode, tmp_path: Path) -> None:
    right, wrong, leader = watch(node, PIN_KEY, tmp_path), watch(node, OTHER_KEY, tmp_path), Leader(node)
    assert not await runner(node, right, leader, all_same=False).poll()
    wrong.check()  # nothing is known yet
    assert await runner(node, right, leader).poll()
    assert not await runner(node, right, leader).poll()
    assert written(node) == [fingerprint_of(PIN_KEY).encode()]
    right.check()
    with pytest.raises(KeyFileError, match=f"set with the key {fingerprint_of(PIN_KEY)}. Copy that key"):
        wrong.check()


async def test_an_older_ledger_is_tied_to_a_key_only_once_a_pin_was_right_by_it(node: OneNode, tmp_path: Path) -> None:
    node.people()
    leader = Leader(node)
    looking = runner(node, watch(node, PIN_KEY, tmp_path), leader)
    assert (await leader.pay(1, pin="9999")).status_name == "pin_wrong"
    assert not await looking.poll()
    assert (await leader.pay(2)).status_name == "ok"
    assert await looking.poll()


async def test_a_key_that_is_lost_is_replaced_by_who_says_so(node: OneNode, tmp_path: Path) -> None:
    leader = Leader(node)
    assert await runner(node, watch(node, PIN_KEY, tmp_path), leader).poll()
    (tmp_path / f"pin.key{REPLACES_LOST}").write_text(fingerprint_of(OTHER_KEY) + "\n")
    after = watch(node, OTHER_KEY, tmp_path)
    after.check()
    assert await runner(node, after, leader).poll()
    assert written(node) == [fingerprint_of(key).encode() for key in (OTHER_KEY, PIN_KEY)]
    with pytest.raises(KeyFileError):
        watch(node, b"t" * 32, tmp_path).check()  # what was said is good for that key alone


def test_a_forgotten_note_of_a_loss_lets_no_node_run_without_a_later_key(node: OneNode, tmp_path: Path) -> None:
    for key in (OTHER_KEY, b"t" * 32):
        put = raft_pb2.PutDocument(
            kind=PIN_KEY_FINGERPRINT.name, key=KEY, body=fingerprint_of(key).encode(), author="kibubu"
        )
        node.command(put_document=put)
    (note := tmp_path / f"pin.key{REPLACES_LOST}").write_text(fingerprint_of(OTHER_KEY))
    os.utime(note, ns=(0, node.store.last_timestamp_ns - 10**9))
    with pytest.raises(KeyFileError, match="Copy that key"):
        watch(node, OTHER_KEY, tmp_path).check()
    os.utime(note, ns=(0, node.store.last_timestamp_ns + 10**9))  # The later key is lost too.
    watch(node, OTHER_KEY, tmp_path).check()


async def test_a_node_whose_key_does_not_fit_does_not_start(tmp_path: Path) -> None:
    tls = Authority(tmp_path).issue("node", "n1")
    key_file(tmp_path, PIN_KEY, 0o600)
    (tmp_path / "n1.toml").write_text(f"""
node_id = "n1"
cluster_id = "c"
data_dir = "data"
listen = {{ api = "127.0.0.1:0", peer = "127.0.0.1:0", metrics = "127.0.0.1:0" }}
tls = {{ ca = "{tls.ca}", cert = "{tls.cert}", key = "{tls.key}" }}
pin = {{ key_file = "pin.key" }}
""")
    config = load_config(tmp_path / "n1.toml")
    first = Node(config)
    put = raft_pb2.PutDocument(
        kind=PIN_KEY_FINGERPRINT.name, key=KEY, body=fingerprint_of(PIN_KEY).encode(), author="kibubu"
    )
    commands = raft_pb2.Commands(commands=[raft_pb2.Command(request_id=b"k" * 16, put_document=put)])
    first._store.apply([LogEntry(1, 1, encode_entry(START_NS, commands=commands.SerializeToString()))])
    first._on_applied()
    first._store.close()
    first._journal.close()
    key_file(tmp_path, OTHER_KEY, 0o600)
    with pytest.raises(KeyFileError, match="Copy that key"):
        Node(config)
