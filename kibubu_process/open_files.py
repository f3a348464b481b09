"""How many files and connections a process may have."""

from __future__ import annotations

import resource


def allow_files() -> int:
    """As many open files as the system lets this process have; returns how many. Connections are files, too, and the
    usual thousand would be gone with the first crowd: a journal that cannot open its next file ends the node."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return hard
