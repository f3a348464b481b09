"""This module splits long lists into pages. The macro `ui.pager` shows the links between them.

A page's position is a query parameter, so any console can serve the next page. Lists that share a web page use
different parameter names.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import islice

from console.limits import PAGE_ROWS
from console.web.context import RequestContext

_POSITION_MAX = (1 << 63) - 1


@dataclass(frozen=True, slots=True)
class Paged[Row]:
    """One page of a list. `next_after` is the next page's value of the query parameter `name`, or empty at the end."""

    rows: Sequence[Row]
    next_after: str = ""
    name: str = "after"


def position(ctx: RequestContext, name: str = "after") -> int:
    """Return the number in the query parameter, or 0 on the first page. Raises RefusedError."""
    return ctx.number(name, high=_POSITION_MAX) if ctx.text(name) else 0


def by_offset[Row](ctx: RequestContext, rows: Iterable[Row], name: str = "after", size: int = PAGE_ROWS) -> Paged[Row]:
    """Return the requested page of a whole list. It reads only as far as the end of that page."""
    skipped = min(position(ctx, name), _POSITION_MAX - size - 1)
    return by_key(list(islice(rows, skipped, skipped + size + 1)), lambda _: skipped + size, name, size)


def by_skip[Row](ctx: RequestContext, rows: Sequence[Row], total: int, name: str = "after") -> Paged[Row]:
    """Return a page from a call that was given `skip(ctx, name)` and returned the list's total length."""
    end = skip(ctx, name) + len(rows)
    return Paged(rows, str(end) if len(rows) >= PAGE_ROWS and end < total else "", name)


def skip(ctx: RequestContext, name: str = "after") -> int:
    return min(position(ctx, name), (1 << 32) - 1)


def by_key[Row](
    rows: Sequence[Row], key: Callable[[Row], object], name: str = "after", size: int = PAGE_ROWS
) -> Paged[Row]:
    """Return a page from a query for `size + 1` rows. The extra row shows that there is a next page."""
    return Paged(rows[:size], str(key(rows[size - 1])) if len(rows) > size else "", name)
