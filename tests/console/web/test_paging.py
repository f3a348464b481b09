"""Following a list's "Next page" links shows every row once, and keeps the filters."""

import html
import re

import pytest
from starlette.requests import Request

from console.errors import RefusedError
from console.web import paging, templates
from console.web.context import RequestContext


def context(served, query):
    return RequestContext(served.parts, Request({"type": "http", "headers": [], "query_string": query.encode()}))


def links(ctx, page):
    source = '{% import "ui.html" as ui with context %}{{ ui.pager(page) }}'
    text = templates._environment("en").from_string(source).render(ctx=ctx, page=page)
    return {title: html.unescape(query) for query, title in re.findall(r'href="\?([^"]*)">([^<]*)', text)}


@pytest.mark.parametrize("count", [0, 1, 3, 4, 6, 7])
def test_the_links_lead_through_every_row_once(served, count):
    query, seen = "q=a%26b", []
    while query:
        ctx = context(served, query)
        page = paging.by_offset(ctx, iter(range(count)), size=3)
        found = links(ctx, page)
        assert (ctx.text("q"), found.get("First page")) == ("a&b", "q=a%26b" if seen else None)
        assert page.rows or not count
        seen, query = [*seen, *page.rows], found.get("Next page")
    assert seen == list(range(count))


@pytest.mark.parametrize("text", ["-1", "x", "9" * 30])
def test_an_invalid_position_is_refused(served, text):
    with pytest.raises(RefusedError):
        paging.by_offset(context(served, f"after={text}"), [])
