"""How long-running work reports its progress: a line at a time."""

from collections.abc import Callable

Say = Callable[[str], None]
