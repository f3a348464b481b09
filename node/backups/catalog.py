"""Builds the catalogue of one cluster's backups from restic's snapshot tags, and applies the retention policy.

A copy's age is that of the ledger in it. The upload time is ignored, because a node that is cut off from its cluster
uploads yesterday's ledger every hour.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from urllib.parse import parse_qsl, urlencode

import msgspec

from kibubu_shared.process.restic import UNREADABLE, BackupError, Snapshot
from node.ledger.generation import Generation, parse_generation
from node.storage.backup import CLOCK_BEHIND_S_MAX
from node.storage.manifest import LedgerEnd

FORMAT = 1
LATEST = "latest"
REPAIR_ADVICE = "run `kibubu backups repair` (docs/operate/hosts/backups.md)"
NEWEST_KEPT = 3  # this many of the newest copies are kept, however close together
# If the old cluster kept running after a restore, `latest` is ambiguous until the restored ledger is this far ahead.
RIVAL_S = 86_400


class _Record(msgspec.Struct, frozen=True, tag_field="kibubu"):
    cluster: str
    node: str


class Upload(_Record, frozen=True, tag="upload"):
    """The tag of a snapshot that holds a ledger. It counts as a backup only once a `Copy` refers to it."""


class Copy(_Record, frozen=True, tag="checked"):
    """The record that the upload with this ID was downloaded, restored and verified."""

    id: str
    origin: str  # the first entry's chain hash, which distinguishes clusters of the same name
    generation: str
    generation_behind: int
    position: int
    timestamp_ns: int
    transfers_total: int

    @property
    def end(self) -> LedgerEnd:
        return LedgerEnd(self.position, self.timestamp_ns, self.transfers_total)


class Restore(_Record, frozen=True, tag="restore"):
    """The record that a node restored this copy and thereby began this generation."""

    copy_id: str
    generation: str
    generation_behind: int


Record = Upload | Copy | Restore


@dataclass(frozen=True, slots=True)
class Retention:
    """A retention policy: keep the last copy of this many hours, days and months in UTC.

    Periods without a copy are not counted.
    """

    hours: int = 24
    days: int = 30
    months: int = 12


def tag_of(record: Record) -> str:
    return urlencode({**msgspec.to_builtins(record), "format": FORMAT})


def damage_tag_of(cluster: str, copy_id: str) -> str:
    """Return the tag of a note that marks a copy as damaged.

    Release 0.2.0 refuses a store with a record of an unknown kind. This tag has no `kibubu` field, so that release
    ignores it.
    """
    return urlencode({"kibubu_damaged": copy_id, "cluster": cluster})


class Catalog:
    def __init__(self, snapshots: Sequence[Snapshot], cluster: str) -> None:
        self._cluster = cluster
        self.unreadable = ", ".join(sorted(one.id for one in snapshots if one.tag == UNREADABLE))
        self.records = {one.id: record for one in snapshots if (record := _record_in(one, cluster))}
        records = self.records.values()
        copies = {one for one in records if isinstance(one, Copy) and isinstance(self.records.get(one.id), Upload)}
        self.copies = sorted(copies, key=lambda one: (one.position, one.id), reverse=True)
        self.damage_notes = {one.id: copy_id for one in snapshots if (copy_id := _damaged_copy_in(one, cluster))}
        self.damaged = {one.id for one in copies} & set(self.damage_notes.values())
        self.restores = [one for one in records if isinstance(one, Restore)]
        begun = {(one.generation, one.generation_behind) for one in records if not isinstance(one, Upload)}
        self.generations = sorted((parse_generation(*one) for one in begun if one[0]), reverse=True)

    def given_up_by(self, copy: Copy) -> Generation | None:
        """Return the restore, in the current ledger's history, that discarded payments in this copy, or None."""
        reach = None
        for generation in self.generations:
            if reach is None or generation.position <= reach:
                if generation.behind < copy.position < generation.position:
                    return generation
                reach = generation.behind
        return None

    def find(self, copy_id: str) -> Copy:
        """Return the copy with this ID, or the newest for `latest`. Raise BackupError if it is missing or ambiguous.

        `latest` skips damaged copies. A damaged copy can still be tried by its ID.
        """
        candidates = [one for one in self.copies if copy_id != LATEST or one.id not in self.damaged]
        found = next((one for one in candidates if copy_id in (LATEST, one.id)), None)
        if found is None:
            named = "" if copy_id == LATEST else f" {copy_id!r}"
            raise BackupError(f"the store has no verified copy{named} of the cluster {self._cluster!r}")
        if copy_id == LATEST and (doubt := self._doubt_of_newest(found)):
            raise BackupError(f"{doubt}: name a copy by its ID instead of `latest`")
        return found

    def youngest(self) -> Copy:
        """Return the copy whose last entry has the latest time, in any generation."""
        return max(self.copies, key=lambda one: one.timestamp_ns)

    def _doubt_of_newest(self, newest: Copy) -> str:
        if self.unreadable:
            return f"snapshot {self.unreadable} cannot be read, and may be newer than copy {newest.id}"
        for copy in self.copies:
            generation = self.given_up_by(copy)
            if generation and copy is newest:
                return f"the newest copy, {copy.id}, holds payments that the restore of {generation.time} discarded"
            is_rival = copy.end.time_s > newest.end.time_s - RIVAL_S
            if generation and is_rival and copy.end.time_s > generation.restored_at_s + CLOCK_BEHIND_S_MAX:
                return (
                    f"the ledger of copy {copy.id} kept running until {copy.end.time}, although the "
                    f"restore of {generation.time} replaced it, so two clusters have used this store"
                )
        return ""

    def outdated(self, retention: Retention, node: str | None) -> list[str]:
        """Return the IDs of the snapshots that can be deleted.

        Another node's unverified upload is kept, because its verification may be in progress. Without a `node`, the
        unverified uploads of all nodes are returned.
        """
        if self.unreadable:  # It may be the note that verifies a good copy, or protects it from deletion.
            raise BackupError(f"no old copy is removed while snapshot {self.unreadable} cannot be read")
        if self.damaged:  # A damaged copy must not displace a good one from those that are kept.
            raise BackupError(f"no old copy is removed while {self.describe_damage()}")
        dropped = {one.id for one in self.copies} - self._kept(retention)
        unchecked = {key for key, one in self.records.items() if isinstance(one, Upload) and node in (None, one.node)}
        unchecked -= {one.id for one in self.copies}
        notes = {key for key, one in self.records.items() if isinstance(one, Copy) and one.id in dropped}
        return sorted(dropped | unchecked | notes)

    def describe_damage(self) -> str:
        return f"the store has damaged copies ({', '.join(sorted(self.damaged))}): {REPAIR_ADVICE}"

    def _kept(self, retention: Retention) -> set[str]:
        kept = self._newest_of_each([one.position for one in self.copies], NEWEST_KEPT)
        # The last copy before a restore may be the only record of the payments that the restore discarded.
        kept |= self._newest_of_each([one.generation for one in self.copies], len(self.copies))
        times = [datetime.fromtimestamp(one.timestamp_ns // 1_000_000_000, UTC) for one in self.copies]
        for period, count in (("%F %H", retention.hours), ("%F", retention.days), ("%Y-%m", retention.months)):
            kept |= self._newest_of_each([time.strftime(period) for time in times], count)
        return kept | {one.copy_id for one in self.restores}

    def _newest_of_each(self, groups: Iterable[object], count: int) -> set[str]:
        newest: dict[object, str] = {}
        for group, copy in zip(groups, self.copies, strict=True):
            newest.setdefault(group, copy.id)
        return set(list(newest.values())[:count])


def _damaged_copy_in(snapshot: Snapshot, cluster: str) -> str | None:
    fields = dict(parse_qsl(snapshot.tag))
    return fields.get("kibubu_damaged") if fields.get("cluster") == cluster else None


def _record_in(snapshot: Snapshot, cluster: str) -> Record | None:
    """Parse a snapshot's tag. Return None if the snapshot belongs to another cluster or program."""
    fields = dict(parse_qsl(snapshot.tag, keep_blank_values=True))
    if "kibubu" not in fields or fields.get("cluster") != cluster:
        return None
    if fields.get("format") != str(FORMAT):
        raise BackupError(f"snapshot {snapshot.id} was written by a newer release of Kibubu: use that release")
    try:
        record: Record = msgspec.convert(fields, Record, strict=False)
    except msgspec.ValidationError as error:
        raise BackupError(f"the tag of snapshot {snapshot.id} cannot be read: {error}") from error
    return record
