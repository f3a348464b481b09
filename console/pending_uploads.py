"""This module keeps an uploaded file in the database while its user checks it, so that any console can continue."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

import sqlalchemy as sa

from console.database.columns import insert_new
from console.database.tables.access import pending_uploads
from console.limits import PERSON_UPLOADS_MAX, UPLOAD_KEPT_S
from console.records import Records

_c = pending_uploads.c


@dataclass(frozen=True, slots=True)
class PendingUpload:
    name: str
    content: bytes
    form: Mapping[str, str]  # what the user chose together with the file


class PendingUploads:
    def __init__(self, records: Records, time_ns: Callable[[], int]) -> None:
        self._records, self._time_ns = records, time_ns

    def keep(self, person: str, key: str, upload: PendingUpload) -> None:
        """Store a file unless the key is taken, and remove expired files and the user's oldest beyond the limit."""
        row = {"key": key, "person": person, "time_ns": self._time_ns(), "name": upload.name, "form": dict(upload.form)}
        others = sa.select(_c.key).where(_c.person == person, _c.key != key).order_by(_c.time_ns.desc())
        is_surplus = _c.key.in_(others.offset(PERSON_UPLOADS_MAX - 1))
        with self._records.transaction("pending uploads") as db:
            db.execute(pending_uploads.delete().where(self._is_expired() | is_surplus))
            insert_new(db, pending_uploads, row | {"content": upload.content})

    def find(self, person: str, key: str) -> PendingUpload | None:
        own = sa.select(_c.name, _c.content, _c.form).where(_c.key == key, _c.person == person, ~self._is_expired())
        return next((PendingUpload(*row.values()) for row in self._records.mappings(own)), None)

    def _is_expired(self) -> sa.ColumnElement[bool]:
        return _c.time_ns <= self._time_ns() - int(UPLOAD_KEPT_S * 10**9)
