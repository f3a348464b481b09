"""The manual and the changelog name the package's version. tests/install/deploy checks the images and the chart."""

import re
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
VERSION = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["version"]
# A wheel, an sdist, an image, a host's folder, and the link to that folder.
NAMED = re.compile(r"(?:kibubu\w*-|kibubu-\w+:|/opt/kibubu/|ln -s )(\d+\.\d+\.\d+)")


def test_the_manual_installs_this_version() -> None:
    pages = [ROOT / "README.md", ROOT / "deploy" / "Dockerfile", *(ROOT / "docs").rglob("*.md")]
    named = {(page, version) for page in pages for version in NAMED.findall(page.read_text(encoding="utf-8"))}
    assert named
    assert [(page, version) for page, version in named if version != VERSION] == []


def test_every_earlier_release_is_dated_and_recorded() -> None:
    changelog = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
    dated = set(re.findall(r"^## \[(\S+)\] - \d{4}-\d\d-\d\d$", changelog, re.MULTILINE))
    assert VERSION in dated or f"will be release {VERSION}." in changelog
    assert dated - {VERSION} == {path.parent.name for path in Path(__file__).parent.glob("*/data.tar.xz")} - {VERSION}
