"""The rolling upgrade's check of the logs excuses one known error of the released fraud sidecar, and no other."""

import pytest

from tests.released.mixed_cluster import errors_in

SOURCE, FUNCTION = "src/python/grpcio/grpc/_cython/_cygrpc/aio/server.pyx.pxi", "grpc._cython.cygrpc._schedule_rpc_coro"
CANCELLED = f"""\
2027-01-01 20:12:32,098 ERROR grpc._cython.cygrpc Exception not handled by _handle_exceptions in servicer method \
[/kibubu.fraud.v1.FraudService/ScoreStream] error=CancelledError < {SOURCE}:812 {FUNCTION}
Traceback (most recent call last):
  File "{SOURCE}", line 812, in {FUNCTION}
asyncio.exceptions.CancelledError
"""


def test_cancelled_stream_is_excused_only_while_the_sidecar_stops():
    size = len(CANCELLED)
    assert not errors_in(3 * CANCELLED, (0, 3 * size))
    assert errors_in(3 * CANCELLED, (size, 2 * size)) == 2 * CANCELLED.splitlines()[:2]


@pytest.mark.parametrize(
    "change", [("CancelledError", "ValueError"), ("ScoreStream", "LoadModel"), (FUNCTION, "score")]
)
def test_other_errors_of_a_stopping_sidecar_are_reported(change):
    log = CANCELLED + (other := CANCELLED.replace(*change)) + CANCELLED
    assert errors_in(log, (0, len(log))) == other.splitlines()[:2]
