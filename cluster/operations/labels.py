"""Implements `kibubu fraud label` and `labels`, which label payments as fraudulent or honest and export the labels."""

from __future__ import annotations

import csv
import json
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from typing import TextIO

from kibubu.payments.v1 import payments_pb2
from kibubu.review.v1 import review_pb2

from cluster.operations import documents, proposals
from cluster.output import Report
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller, all_items, ask_leader
from kibubu_shared.admin.vocabulary import COMMAND_DONE, COMMAND_WAITS

KIND = "fraud_label"
PAGE = 500
DAY_NS = 86_400_000_000_000
COLUMNS = (
    "payment_id", "label", "source", "author", "labelled", "paid", "amount_minor", "decision", "score_ppm",
    "model_version",
)  # fmt: skip


def label(caller: Caller, payment_id: bytes, label: str, source: str, comment: str, author: str) -> Report:
    """Store a payment's label, or propose it if it needs approval, and report the result. Raises KibubuError."""
    if not ask_leader(caller, payments_pb2.LookupPaymentRequest(payment_id=payment_id)).found:
        raise KibubuError(f"no payment has the id {payment_id.hex()}")
    rows = {"label": label, "source": source, "comment": comment}
    body = "".join(f"{name} = {json.dumps(text, ensure_ascii=False)}\n" for name, text in rows.items())
    answer = documents.put_document(caller, KIND, payment_id.hex(), body, author)
    if answer.status == COMMAND_WAITS:
        return proposals.pending_report("the label", answer.proposal_id)
    if answer.status not in COMMAND_DONE:
        raise KibubuError(f"{answer.status_name}: nothing was changed")
    text = f"{payment_id.hex()} counts as {label} ({source}), position {answer.position}"
    return Report(text, status="ok", label=label, source=source, position=answer.position)


def labels(caller: Caller, until_ns: int) -> Iterator[review_pb2.Label]:
    return all_items(caller, review_pb2.ListLabelsRequest(page_size=PAGE, until_ns=until_ns), "labels")


def write_csv(found: Iterable[review_pb2.Label], file: TextIO) -> int:
    """Write the labels as CSV and return their number."""
    writer, count = csv.writer(file), 0
    writer.writerow(COLUMNS)
    for one in found:
        writer.writerow(
            (one.payment_id.hex(), "fraud" if one.is_fraud else "honest", one.source, one.author,
             _time(one.label_time_ns), _time(one.payment_time_ns), one.amount_minor, one.decision, one.score_ppm,
             one.model_version)
        )  # fmt: skip
        count += 1
    return count


def _time(timestamp_ns: int) -> str:
    return datetime.fromtimestamp(timestamp_ns // 1_000_000_000, UTC).isoformat()
