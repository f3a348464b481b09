"""What the ledger keeps of callbacks: documents, which nodes of every release apply alike. A body is one byte for the
format and a message of callbacks.proto."""

from __future__ import annotations

import hashlib
import os
from dataclasses import dataclass
from typing import Generic, TypeVar

from google.protobuf.message import Message
from kibubu.business.v1 import callbacks_pb2
from kibubu.raft.v1 import raft_pb2

from node.storage.books.ledger_store import LedgerStore

FORMAT = b"\1"
AUTHOR = "kibubu"
Kept = TypeVar("Kept", bound=Message)


@dataclass(frozen=True, slots=True)
class Kind(Generic[Kept]):
    name: str
    message: type[Kept]

    def read(self, store: LedgerStore, key: str) -> Kept:
        """An empty message where there is none."""
        document = store.document(self.name, key)
        return self.message() if document is None else self.decoded(document.body)

    def decoded(self, body: bytes) -> Kept:
        if body[:1] != FORMAT:
            raise ValueError(f"{self.name}: format {body[0]} is that of a newer release")
        return self.message.FromString(body[1:])

    def encoded(self, record: Kept) -> bytes:
        return FORMAT + record.SerializeToString()

    def put(self, key: str, record: Kept, author: str = AUTHOR, request_id: bytes = b"") -> raft_pb2.Command:
        put = raft_pb2.PutDocument(kind=self.name, key=key, body=self.encoded(record), author=author)
        return raft_pb2.Command(request_id=request_id or os.urandom(16), put_document=put)


DELIVERY = Kind("callback", callbacks_pb2.Delivery)  # by delivery_key; its versions are the history of its attempts
OUTBOX = Kind("callback_outbox", callbacks_pb2.Outbox)  # by business
PAGE = Kind("callback_page", callbacks_pb2.QueuePage)  # by business, receiver, failures and number
MARK = Kind("callback_mark", callbacks_pb2.LogMark)  # the only one is MARK_KEY
SWITCH = Kind("callback_switch", callbacks_pb2.AddressSwitch)  # by address_key
REGISTRATION = Kind("callback_registration", callbacks_pb2.Registration)  # by account number
VERDICT = Kind("callback_verdict", callbacks_pb2.Verdict)  # by payment id, if it has a reference
SALTS = Kind("callback_salts", callbacks_pb2.SigningSalts)  # by business
MARK_KEY = "log"


def delivery_key(business: str, number: int) -> str:
    return f"{business}/{number:012}"


def address_key(business: str, url: str) -> str:
    return f"{business}/{hashlib.blake2b(url.encode(), digest_size=12).hexdigest()}"


def is_switched_off(store: LedgerStore, business: str, url: str) -> bool:
    return SWITCH.read(store, address_key(business, url)).is_off
