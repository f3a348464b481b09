"""The manual builds as a searchable site in strict mode, as `make docs` does it."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]


def build(root: Path, site: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "mkdocs", "build", "--site-dir", str(site)]
    return subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)


def small_project(root: Path, page: str) -> Path:
    """Create a project with the real configuration, one page, and a file outside docs/."""
    for folder in ("docs", "deploy/packaging"):
        (root / folder).mkdir(parents=True)
    for name in ("mkdocs.yml", "deploy/packaging/manual_site.py"):
        shutil.copy(ROOT / name, root / name)
    (root / "docs" / "README.md").write_text("# Index\n\n## Pages\n[Page](page.md)\n", encoding="utf-8")
    (root / "docs" / "page.md").write_text(page, encoding="utf-8")
    (root / "LICENSE").write_text("The licence.", encoding="utf-8")
    return root


def test_the_manual_builds_with_search_and_diagrams(tmp_path: Path) -> None:
    result = build(ROOT, tmp_path)
    assert result.returncode == 0, result.stderr
    entries = json.loads((tmp_path / "search" / "search_index.json").read_bytes())["docs"]
    locations = {entry["location"] for entry in entries}
    assert {"index.html", "SECURITY.html", "docs/concepts/guarantees.html#when-the-leader-dies"} <= locations
    assert 'class="mermaid"' in (tmp_path / "docs" / "concepts" / "payments.html").read_text(encoding="utf-8")


@pytest.mark.parametrize("link", ["missing.md", "../MISSING.md", "README.md#missing"])
def test_a_broken_link_fails_the_build(tmp_path: Path, link: str) -> None:
    result = build(small_project(tmp_path / "project", f"[Link]({link})"), tmp_path / "site")
    assert result.returncode != 0
    assert link in result.stderr


def test_lists_tables_and_links_out_of_docs_work_as_in_the_repository(tmp_path: Path) -> None:
    page = "Text:\n- [item](../LICENSE)\n\nText:\n| a |\n|---|\n| cell |\n\n```\ncode\n- code\n```\n"
    result = build(small_project(tmp_path / "project", page), tmp_path / "site")
    assert result.returncode == 0, result.stderr
    html = (tmp_path / "site" / "docs" / "page.html").read_text(encoding="utf-8")
    assert '<li><a href="../LICENSE">item</a></li>' in html
    assert "<td>cell</td>" in html
    assert "code\n- code" in html
    assert (tmp_path / "site" / "LICENSE").exists()
