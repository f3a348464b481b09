"""Applies documents: versioned values that are replicated through the log, such as tariffs, tiers and records.

Each document is identified by (kind, key). A new version takes effect on every node at the same log position, and all
older versions are kept.
"""

from __future__ import annotations

import re
from dataclasses import replace
from functools import lru_cache
from typing import Protocol

from kibubu.raft.v1 import raft_pb2

from node.ledger import ruleset, tiers
from node.ledger.history import ByKey, Document, Facts, History
from node.ledger.statuses import CommandStatus as C
from node.ledger.tiers import TierError, Tiers, parse_tiers

BODY_BYTES_MAX = 64 * 1_024
AUTHOR_BYTES_MAX = 64
KIND_FORM = re.compile(r"[a-z][a-z0-9_-]{0,31}", re.ASCII)
KEY_LENGTH_MAX = 64
KEY_FORM = re.compile(rf"[0-9A-Za-z_.:/-]{{1,{KEY_LENGTH_MAX}}}", re.ASCII)
_KEY_BYTES = bytes(code for code in range(128) if KEY_FORM.fullmatch(chr(code)))
READ_BY_LEDGER = frozenset({tiers.KIND, ruleset.KIND})  # the kinds that `tiers_after` parses
_OK = C.OK


class DocumentState(Protocol):
    """The part of the ledger state that is derived from documents."""

    tiers: Tiers


def put_document(
    readers: DocumentState, history: History, facts: Facts, put: raft_pb2.PutDocument, position: int, timestamp_ns: int
) -> tuple[C, int]:
    """Store a new version of a document. Return the status and the version that is current afterwards.

    The version is 0 if the kind, key, size or author is invalid.
    """
    document = next_document(history, {}, put, position, timestamp_ns)
    if not isinstance(document, Document):
        return document
    if (kind := document.kind) in READ_BY_LEDGER:
        if kind == ruleset.KIND and document.key != ruleset.KEY:  # a restart would not find it under another key
            return C.DOCUMENT_BREAKS_ITS_RULES, document.version - 1
        try:
            readers.tiers = tiers_after(kind, document.key, document.body, readers.tiers)
        except TierError:
            return C.DOCUMENT_BREAKS_ITS_RULES, document.version - 1
    facts.set_documents(kind, {document.key: document})
    return _OK, document.version


def next_document(
    history: History, unstored: ByKey, put: raft_pb2.PutDocument, position: int, timestamp_ns: int
) -> Document | tuple[C, int]:
    """Return the version that a write would add, or its refusal. `unstored` has its group's writes of that kind."""
    kind, key, body, author = _checked_kind(put.kind), put.key, put.body, _checked_author(put.author)
    if not kind:
        return C.DOCUMENT_KIND_MALFORMED, 0
    if not KEY_FORM.fullmatch(key):
        return C.DOCUMENT_KEY_MALFORMED, 0
    if len(body) > BODY_BYTES_MAX:
        return C.DOCUMENT_TOO_LARGE, 0
    if not author:
        return C.DOCUMENT_AUTHOR_MALFORMED, 0
    before = unstored.get(key)
    version = history.document_version(kind, key) if before is None else before.version
    if put.replaces_version != version and put.HasField("replaces_version"):
        return C.DOCUMENT_VERSION_DIFFERS, version
    return Document(kind, key, version + 1, body, author, position, timestamp_ns)


def next_documents(
    history: History, unstored: ByKey, put: raft_pb2.PutDocuments, position: int, timestamp_ns: int
) -> ByKey | tuple[C, int]:
    """Do `next_document` for a write of many documents, none of which its group may have written already."""
    keys, bodies, versions = put.keys[:], put.bodies[:], put.replaces_versions[:]
    if not (kind := _checked_kind(put.kind)):
        return C.DOCUMENT_KIND_MALFORMED, 0
    if not 0 < len(set(keys)) == len(keys) == len(bodies) == len(versions):
        return C.DOCUMENT_KEY_MALFORMED, 0
    if not all(keys) or max(map(len, keys)) > KEY_LENGTH_MAX or "".join(keys).encode().translate(None, _KEY_BYTES):
        return C.DOCUMENT_KEY_MALFORMED, 0
    if max(map(len, bodies)) > BODY_BYTES_MAX:
        return C.DOCUMENT_TOO_LARGE, 0
    if not (author := _checked_author(put.author)):
        return C.DOCUMENT_AUTHOR_MALFORMED, 0
    if history.current_versions(kind, keys) != versions or (unstored and not unstored.keys().isdisjoint(keys)):
        return C.DOCUMENT_VERSION_DIFFERS, 0
    writes = zip(keys, versions, bodies, strict=True)
    return {key: Document(kind, key, old + 1, body, author, position, timestamp_ns) for key, old, body in writes}


# Kinds and authors repeat. These caches save the check, and let the documents in memory share one string.
@lru_cache(maxsize=256)
def _checked_kind(kind: str) -> str:
    """Return the kind, or an empty string if it is malformed."""
    return kind if KIND_FORM.fullmatch(kind) else ""


@lru_cache(maxsize=256)
def _checked_author(author: str) -> str:
    """Return the author, or an empty string if it is malformed."""
    return author if len(author.encode()) <= AUTHOR_BYTES_MAX else ""


def tiers_after(kind: str, key: str, body: bytes, before: Tiers) -> Tiers:
    """Return the tiers and rules in force after this document.

    Raise TierError or UnknownRulesError if it is invalid.
    """
    if kind == tiers.KIND:
        return tiers_in(key, body, before)
    if kind == ruleset.KIND:
        return replace(before, rules=ruleset.parse_version(body), _at=None)
    return before


def tiers_in(key: str, body: bytes, before: Tiers) -> Tiers:
    """Parse the tiers document. Raise TierError if its key or content is invalid."""
    if key != tiers.KEY:
        raise TierError(f"key: all tiers are in one document, {tiers.KEY!r}, not {key!r}")
    return parse_tiers(body, before)
