"""Raises the process's limit on open files and connections."""

from __future__ import annotations

import resource


def allow_files() -> int:
    """Raise the open-file limit to the system's hard limit, and return it.

    Connections count as files, so a burst of clients would exhaust the usual limit of 1,024. A node stops if its
    journal cannot open the next file.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return hard
