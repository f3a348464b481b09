"""A retry is known by the bytes that the first try left in the log. So they must be the same whichever leader writes
them, for ever: if a library or a change of the proto makes others, answers to retries change for requests that were
logged before."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest
from blake3 import blake3
from kibubu.raft.v1 import raft_pb2

from node.ledger.commands import content_of
from node.ledger.entry import encode_entry
from node.ledger.statuses import CommandStatus
from tests.ledger.building import START_NS, create
from tests.storage.stores import open_store, write

HANDLE = raft_pb2.AccountHandle(key="msisdn", value="254700000001")
ACTIONS = {
    "create_account": raft_pb2.CreateAccount(
        ledger=404,
        kind=1,
        flags=2,
        overdraft_limit_minor=300,
        name="Wanjikũ",
        handles=[HANDLE, HANDLE],
        pin_verifier=b"v" * 16,
        tier=3,
    ),
    "add_handle": raft_pb2.AddHandle(account_number=7, handle=HANDLE),
    "set_flags": raft_pb2.SetFlags(account_number=7, flags=0),
    "set_overdraft_limit": raft_pb2.SetOverdraftLimit(account_number=7, overdraft_limit_minor=-1),
    "set_pin_verifier": raft_pb2.SetPinVerifier(account_number=7, pin_verifier=b"v" * 16, temporary=True),
    "set_name": raft_pb2.SetName(account_number=7, name="Otieno"),
    "put_document": raft_pb2.PutDocument(kind="tiers", key="tiers", body=b"x", author="Amina", replaces_version=0),
    "set_tier": raft_pb2.SetTier(account_number=7, tier=300),
    "set_sim_swap_time": raft_pb2.SetSimSwapTime(account_number=7, swapped_s=1_795_500_000),
    "block_account": raft_pb2.BlockAccount(account_number=2**40),
    "remove_handle": raft_pb2.RemoveHandle(account_number=7, handle=HANDLE),
    "change_flags": raft_pb2.ChangeFlags(account_number=7, add=4, remove=8),
    "note_wrong_secret": raft_pb2.NoteWrongSecret(payment_id=b"p" * 16, number=2),
    "note_declined": raft_pb2.NoteDeclined(pay_request_id=b"q" * 16),
    "set_language": raft_pb2.SetLanguage(account_number=7, language="sw"),
    "encrypt_name": raft_pb2.EncryptName(account_number=7, name="x"),
    "erase_account": raft_pb2.EraseAccount(account_number=7, key_id=b"k"),
    "destroy_key": raft_pb2.DestroyKey(key_id=b"k"),
    "put_documents": raft_pb2.PutDocuments(kind="n", keys=["k"], bodies=[b"x"], author="a", replaces_versions=[0]),
}
WRITTEN = {  # in hexadecimal, behind the request id
    "create_account": (
        "12580894031001180220ac022a0857616e6a696bc5a932160a066d736973646e120c32353437303030303030"
        "303132160a066d736973646e120c3235343730303030303030313a1076767676767676767676767676767676"
        "4003"
    ),
    "add_handle": "1a1a080712160a066d736973646e120c323534373030303030303031",
    "set_flags": "22020807",
    "set_overdraft_limit": "2a0d080710ffffffffffffffffff01",
    "set_pin_verifier": "321608071210767676767676767676767676767676761801",
    "set_name": "3a0a080712064f7469656e6f",
    "put_document": "421a0a057469657273120574696572731a01782205416d696e612800",
    "set_tier": "4a05080710ac02",
    "set_sim_swap_time": "5208080710e0cf94d806",
    "block_account": "5a0708808080808020",
    "remove_handle": "621a080712160a066d736973646e120c323534373030303030303031",
    "change_flags": "6a06080710041808",
    "note_wrong_secret": "a201140a10707070707070707070707070707070701002",
    "note_declined": "aa01120a1071717171717171717171717171717171",
    "set_language": "f20106080712027377",
    "encrypt_name": "fa01050807120178",
    "erase_account": "820205080712016b",
    "destroy_key": "8a02030a016b",
    "put_documents": "92020f0a016e12016b1a01782201612a0100",
}
REQUEST_ID = b"r" * 16


def test_every_command_is_here() -> None:
    assert list(WRITTEN) == list(ACTIONS) == [field.name for field in raft_pb2.Command.DESCRIPTOR.oneofs[0].fields]


@pytest.mark.parametrize("action", ACTIONS)
def test_a_command_is_written_as_ever(action: str) -> None:
    one = raft_pb2.Command(request_id=REQUEST_ID, **{action: ACTIONS[action]})  # type: ignore[arg-type]
    written = b"\n\x10" + REQUEST_ID + bytes.fromhex(WRITTEN[action])
    packed = raft_pb2.Commands(commands=[one, one]).SerializeToString()
    assert list(raft_pb2.WrittenCommands.FromString(packed).commands) == [written, written]
    assert one.SerializeToString() == written
    # Release 0.1.0 hashed this: what it has stored must still be what a retry is compared with.
    assert one.SerializeToString(deterministic=True) == written
    released = hashlib.blake2b(written, digest_size=16).digest()
    assert content_of(written) == (blake3(written).digest(16) if action == "put_documents" else released)


def test_bytes_decide_and_not_what_a_library_makes_of_them(tmp_path: Path) -> None:
    """Another library may write the same fields in another order: then all nodes say the same about it, whatever order
    their own one prefers."""
    usual = create()
    request_id = b"\n\x10" + usual.request_id
    unusual = usual.SerializeToString().removeprefix(request_id) + request_id
    assert raft_pb2.Command.FromString(unusual) == usual
    store = open_store(tmp_path)
    packed = raft_pb2.WrittenCommands(commands=[unusual, unusual, usual.SerializeToString()]).SerializeToString()
    outcomes = write(store, encode_entry(START_NS, commands=packed)).commands
    assert [outcome.status for outcome in outcomes] == [
        CommandStatus.OK, CommandStatus.EXISTS, CommandStatus.REQUEST_ID_USED_FOR_ANOTHER_REQUEST,
    ]  # fmt: skip
    store.close()
