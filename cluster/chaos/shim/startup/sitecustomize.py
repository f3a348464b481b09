"""Keeps `time.time` on the real clock in a process whose wall clock the shim advances by days.

Python runs this module at start-up when its folder is on PYTHONPATH. gRPC computes its deadlines with `time.time` and
waits for them on the real clock, so they would be days late. Payments take their time from `time.time_ns`, which the
shim still shifts.
"""

import time

_CLOCK_REALTIME_COARSE = 5  # The shim shifts only CLOCK_REALTIME.


def _real_time() -> float:
    return time.clock_gettime(_CLOCK_REALTIME_COARSE)


time.time = _real_time
