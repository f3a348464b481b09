"""Implements `kibubu fraud label` and `labels`, which label payments as fraudulent or honest and export the labels."""

from __future__ import annotations

import csv
import json
import secrets
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from typing import TextIO

from kibubu.config.v1 import config_pb2, config_pb2_grpc
from kibubu.payments.v1 import payments_pb2, payments_pb2_grpc
from kibubu.review.v1 import review_pb2, review_pb2_grpc

from cluster.operations import proposals
from cluster.output import Report
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller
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
    looked_up = caller.leader(
        lambda channel: payments_pb2_grpc.PaymentsServiceStub(channel).LookupPayment,
        payments_pb2.LookupPaymentRequest(payment_id=payment_id),
    )
    if not looked_up.found:
        raise KibubuError(f"no payment has the id {payment_id.hex()}")
    rows = {"label": label, "source": source, "comment": comment}
    body = "".join(f"{name} = {json.dumps(text, ensure_ascii=False)}\n" for name, text in rows.items())
    request = config_pb2.PutDocumentRequest(
        request_id=secrets.token_bytes(16), kind=KIND, key=payment_id.hex(), body=body.encode(), author=author
    )
    answer = caller.leader(lambda channel: config_pb2_grpc.ConfigServiceStub(channel).PutDocument, request)
    if answer.status == COMMAND_WAITS:
        return proposals.pending_report("the label", answer.proposal_id)
    if answer.status not in COMMAND_DONE:
        raise KibubuError(f"{answer.status_name}: nothing was changed")
    return Report(
        f"{payment_id.hex()} counts as {label} ({source}), position {answer.position}",
        status="ok",
        label=label,
        source=source,
        position=answer.position,
    )


def labels(caller: Caller, until_ns: int) -> Iterator[review_pb2.Label]:
    token = ""
    while True:
        request = review_pb2.ListLabelsRequest(page_size=PAGE, page_token=token, until_ns=until_ns)
        answer = caller.leader(lambda channel: review_pb2_grpc.ReviewServiceStub(channel).ListLabels, request)
        yield from answer.labels
        token = answer.next_page_token
        if not token:
            return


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
