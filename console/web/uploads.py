"""This module saves an uploaded table as a temporary file, because the table readers take a path."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from console.web.context import RequestContext
from console.web.guards import Upload
from kibubu_shared.tables.table import ReadOptions


@contextmanager
def as_file(upload: Upload) -> Iterator[Path]:
    """Yield the upload as a temporary file.

    It keeps its name, which appears in messages and whose extension gives the format.
    """
    with tempfile.TemporaryDirectory(prefix="kibubu-") as folder:
        path = Path(folder) / (re.sub(r"[^0-9A-Za-z._-]", "_", upload.name)[-80:].lstrip(".") or "file")
        path.write_bytes(upload.content)
        yield path


def saved_as(ctx: RequestContext) -> ReadOptions:
    return ReadOptions(decimal_mark={"point": ".", "comma": ","}.get(ctx.text("decimal_mark"), ""), names_flags=False)
