"""Defines the journal's exceptions.

RaftLogError
|-- RaftLogIdentityError   the folder belongs to another cluster or node
`-- RaftLogCorruptError    bytes on disk are not what was written
"""

from __future__ import annotations


class RaftLogError(Exception):
    """The journal cannot be used. The message gives the reason."""


class RaftLogIdentityError(RaftLogError):
    """The journal's folder belongs to another cluster or node."""


class RaftLogCorruptError(RaftLogError):
    """The journal's bytes on disk differ from what was written."""
