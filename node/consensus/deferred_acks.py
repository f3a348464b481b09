"""Holds back votes and acknowledgements until the log is synced, because each asserts that something is on disk."""

from __future__ import annotations

from operator import itemgetter

from node.consensus.contract import Clock
from node.consensus.disk_health import DiskHealth
from node.consensus.interfaces import RaftLog
from node.consensus.messages import AppendReply, Message, Send


class DeferredAcks:
    def __init__(self, log: RaftLog, clock: Clock, send: Send, disk: DiskHealth) -> None:
        self._log, self._clock, self._send, self._disk = log, clock, send, disk
        self._waiting: list[tuple[str, Message]] = []

    def add(self, peer: str, message: Message) -> None:
        self._waiting.append((peer, message))

    def flush(self, term: int) -> None:
        """Sync the log once, and then send all held messages. This is the only way for them to leave the node.

        Acknowledgements from an earlier term are dropped, because a newer leader may have replaced those entries since.
        """
        if self._log.dirty:
            started_at = self._clock.monotonic()
            self._log.sync()
            self._disk.record_sync(self._clock.monotonic() - started_at)
        if not self._waiting:
            return
        waiting, self._waiting = self._waiting, []
        for peer, message in sorted(waiting, key=itemgetter(0)):
            if not isinstance(message, AppendReply) or message.term == term:
                self._send(peer, message)
