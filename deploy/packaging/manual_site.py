"""Provides the MkDocs hooks that publish the manual exactly as it reads in the repository.

The site has the repository's layout, so relative links that leave docs/ work in both places. Every file that a page
links to is published too. The navigation is the index, docs/README.md, so there is no second list of pages.
"""

from __future__ import annotations

import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files

INDEX = "docs/README.md"
_LINK = re.compile(r"\[([^\]]*)\]\((?!\w+:)([^)#]+)[^)]*\)")
_ITEM = re.compile(r"(?:[-*]|\d+\.) |\|")


def on_config(config: MkDocsConfig) -> MkDocsConfig:
    """Make a navigation section of each heading of the index."""
    config.nav = [{"Contents": INDEX}]
    for section in (_root(config) / INDEX).read_text(encoding="utf-8").split("\n## ")[1:]:
        title, _, text = section.partition("\n")
        config.nav.append({title: [{name: path} for name, path in _links(INDEX, text)]})
    return config


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Publish docs/ under its own name, with the files outside it that pages link to."""
    root = _root(config)
    theme_files = [file for file in files if file.src_dir != config.docs_dir]
    pending = [f"docs/{file.src_uri}" for file in files if file.src_dir == config.docs_dir]
    published: set[str] = set()
    while pending:
        path = pending.pop()
        if path in published or path.startswith("../") or not (root / path).is_file():
            continue  # MkDocs reports the link to a missing file
        published.add(path)
        if path.endswith(".md"):
            pending += [target for _, target in _links(path, (root / path).read_text(encoding="utf-8"))]
    own_files = [File(path, str(root), config.site_dir, config.use_directory_urls) for path in sorted(published)]
    return Files([*theme_files, *own_files])


def on_page_markdown(markdown: str, **_: object) -> str:
    """Put a blank line before each list and table. CommonMark does not need one, but MkDocs's parser does."""
    lines: list[str] = []
    is_code = is_in_block = False
    for line in markdown.splitlines():
        is_code ^= line.lstrip().startswith("```")
        is_item = not is_code and bool(_ITEM.match(line))
        if is_item and not is_in_block:
            lines.append("")
        is_in_block = is_item or (is_in_block and line.startswith(" "))
        lines.append(line)
    return "\n".join(lines)


def _root(config: MkDocsConfig) -> Path:
    return Path(config.docs_dir).parent


def _links(page: str, text: str) -> list[tuple[str, str]]:
    """Return the text of each relative link, and its target as a path from the repository's root."""
    folder = posixpath.dirname(page)
    return [(name, posixpath.normpath(posixpath.join(folder, target))) for name, target in _LINK.findall(text)]
