"""The commands of a writer that puts many documents into one log entry."""

from __future__ import annotations

import os

from kibubu.raft.v1 import raft_pb2


class Puts:
    """None is ever in the log twice, so an id need only be new. Ids that begin with the time lie together on disk;
    each random one would make a checkpoint write another page."""

    def __init__(self, author: str, now_ns: int) -> None:
        self.commands: list[raft_pb2.Command] = []
        self._author = author
        self._id_prefix = now_ns.to_bytes(8, "big") + os.urandom(6)

    def add(self, kind: str, key: str, body: bytes, replaces_version: int | None = None) -> None:
        command = raft_pb2.Command()
        command.request_id = self._id_prefix + len(self.commands).to_bytes(2, "big")
        put = command.put_document
        put.kind, put.key, put.body, put.author = kind, key, body, self._author
        if replaces_version is not None:
            put.replaces_version = replaces_version
        self.commands.append(command)
