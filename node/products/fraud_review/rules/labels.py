"""Lists fraud labels, which record whether a payment turned out to be fraud.

A label comes from an analyst's verdict, a customer's report, a confirmed loss or a reversal for fraud. Verdicts are
already in the ledger. Any other label is a `fraud_label` document under the payment's ID, and overrides the verdict. A
label is reliable only once there has been time to dispute it, so the reader specifies a cut-off time.
"""

from __future__ import annotations

import re

from kibubu.review.v1 import review_pb2

from node.ledger.history import Document
from node.payments.document_rules import parse_toml
from node.products.fraud_review.rules.queue import ReviewQueue, version_text
from node.products.fraud_review.rules.verdicts import OPINIONS
from node.service.payments.fraud_reports import CUSTOMER_AUTHOR
from node.storage.books.ledger_store import LedgerStore

KIND = "fraud_label"
SOURCES = ("customer_report", "confirmed", "reversal")
COMMENT_LETTERS_MAX = 500
_LABELS = {"fraud": True, "honest": False}
_DECIDED = {review_pb2.REVIEW_STATE_RELEASED: False, review_pb2.REVIEW_STATE_REFUSED: True}
_KINDS = (KIND, OPINIONS.name)
_KEY = re.compile(r"[0-9a-f]{32}", re.ASCII)


def check_document(key: str, body: bytes) -> str:
    """Validate a `fraud_label` document and return its key. Raise ValueError if it is invalid."""
    if not _KEY.fullmatch(key):
        raise ValueError(f"key: must be a payment ID of 32 hexadecimal digits, not {key[:40]!r}")
    _parse(body)
    return key


def _parse(body: bytes) -> tuple[bool, str]:
    table = parse_toml(body)
    if set(table) - {"label", "source", "comment"}:
        raise ValueError("body: may contain only label, source and comment")
    label, source, comment = table.get("label"), table.get("source"), table.get("comment", "")
    if label not in _LABELS:
        raise ValueError(f"label: must be fraud or honest, not {label!r}")
    if source not in SOURCES:
        raise ValueError(f"source: must be one of {', '.join(SOURCES)}, not {source!r}")
    if not isinstance(comment, str) or len(comment) > COMMENT_LETTERS_MAX:
        raise ValueError(f"comment: must be a string of at most {COMMENT_LETTERS_MAX} characters")
    return _LABELS[label], source


class Labels:
    def __init__(self, store: LedgerStore, queue: ReviewQueue) -> None:
        self._store = store
        self._queue = queue

    def page(self, token: str, size: int, until_ns: int) -> tuple[list[review_pb2.Label], str]:
        """Return the labels given up to `until_ns` (0 for all), and the next page's token, or "" at the end.

        A page scans `size` records, so it may hold fewer labels, or none. Raises ValueError unless the token is
        kind:key.
        """
        kind, colon, after = token.partition(":")
        if token and (kind not in _KINDS or not colon or not _KEY.fullmatch(after)):
            raise ValueError("page_token: must be the next_page_token of an earlier response")
        kind = kind or KIND
        documents = self._store.documents(kind, after, size)
        in_time = (one for one in documents if not until_ns or one.timestamp_ns <= until_ns)
        labels = [label for label in map(self._label, in_time) if label is not None]
        if len(documents) == size:
            return labels, f"{kind}:{documents[-1].key}"
        return labels, f"{OPINIONS.name}:{'0' * 32}" if kind == KIND else ""

    def _label(self, document: Document) -> review_pb2.Label | None:
        number = int(document.key, 16)
        label = review_pb2.Label(
            payment_id=bytes.fromhex(document.key), author=document.author, label_time_ns=document.timestamp_ns
        )
        if document.kind == KIND:
            if (stored := self._store.lookup_payment(number)) is None or self._is_overruled(document, number):
                return None
            label.is_fraud, label.source = _parse(document.body)
            label.payment_time_ns, label.amount_minor = stored.timestamp_ns, int(stored.record["amount_minor"])
            label.decision, label.score_ppm = int(stored.record["decision"]), int(stored.record["score_ppm"])
            label.model_version = version_text(int(stored.record["model_version"]))
            return label
        if (held := self._queue.held(number)) is None or (state := self._queue.state(held)) not in _DECIDED:
            return None
        described = self._queue.describe(held)
        label.payment_id = described.payment_id
        label_document = self._store.document(KIND, described.payment_id.hex())
        if label_document is not None and label_document.author != CUSTOMER_AUTHOR:
            return None
        label.is_fraud, label.source = _DECIDED[state], "verdict"
        label.payment_time_ns, label.amount_minor = described.held_time_ns, described.amount_minor
        label.decision, label.score_ppm = described.decision, described.score_ppm
        label.model_version = described.model_version
        return label

    def _is_overruled(self, document: Document, number: int) -> bool:
        """Return whether an analyst's verdict overrides this label from a customer's answer on the phone."""
        held = self._queue.held(number) if document.author == CUSTOMER_AUTHOR else None
        return held is not None and self._queue.state(held) in _DECIDED
