"""Splits a batch that does not fit into one message to the nodes together with the names in its rows."""

from __future__ import annotations

from kibubu.business.v1.operations_pb2 import BatchSlice, Submission

ORDER_BYTES_MAX = 1_024 * 1_024  # a batch travels to the nodes in one message
_STEP_ROWS, _OVERLAP_ROWS = 200, 100  # 300 of the largest rows fit, each with six of the longest names
_NAME_BYTES_MAX = 160  # the nodes keep no more


def take_slices(whole: Submission) -> list[Submission]:
    """Move the names of a large batch into the submissions that must precede it, and return those."""
    rows, named = whole.order.submit_batch.rows, whole.personal_context.named
    if not named or whole.order.ByteSize() + whole.personal_context.ByteSize() <= ORDER_BYTES_MAX:
        return []
    slices = []
    for first in range(0, len(rows), _STEP_ROWS):
        end = first + _STEP_ROWS + _OVERLAP_ROWS
        slices.append(Submission(
            credential=whole.credential, dialect=whole.dialect, idempotency_key=whole.idempotency_key,
            content=whole.content, is_content_whole=True,
            batch_slice=BatchSlice(rows=rows[first:end], first_row=first, is_last=end >= len(rows)),
        ))  # fmt: skip
    for one in named:
        name = "".join(filter(str.isprintable, " ".join(one.name.split())))
        one.name = name.encode()[:_NAME_BYTES_MAX].decode(errors="ignore")
        for at in {one.row // _STEP_ROWS, max(one.row - _OVERLAP_ROWS, 0) // _STEP_ROWS}:
            slices[at].personal_context.named.append(one)
    whole.ClearField("personal_context")
    whole.order.submit_batch.was_sliced = True
    return [one for one in slices if one.ByteSize() <= ORDER_BYTES_MAX]  # A larger one has a row that is refused.
