"""Every page of the operator's manual, followed word for word on hosts of the test's own."""

import os
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.hosts import software, upgrading, years
from tests.hosts.machines import machine_room, why_impossible
from tests.hosts.manual import MANUAL, Page, blocks_in, page_names
from tests.hosts.sites import Site


@contextmanager
def new_site():
    with machine_room() as room:
        site = Site(room)
        site.power_on()
        try:
            yield site
        except Exception:
            site.print_journals()
            raise


@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.timeout(2_400)
def test_the_manual_is_followed(subtests):
    """One test, with two sites side by side: each keeps about one core busy."""
    if reason := why_impossible():
        pytest.skip(reason)
    no_release = "" if software.has_release() else f"this clone lacks the release's commit {software.RELEASE}"
    if sys.version_info[:2] != (3, 11):
        no_release = "the release runs on Python 3.11 only"
    with ThreadPoolExecutor(1) as beside, new_site() as old, new_site() as site:
        steps = [] if no_release else [beside.submit(upgrading.compile_release, old)]
        software.prepare_this_version(site.shelf)
        if steps:
            shutil.copytree(site.shelf, old.shelf, symlinks=True, copy_function=os.link, dirs_exist_ok=True)
            steps += [beside.submit(step, old) for step in (upgrading.by_hand, upgrading.upgrade)]
        for follow in years.PAGES:
            follow(site)
        for step in steps:
            step.result()
    if no_release:
        with subtests.test("upgrade.md"):
            pytest.skip(no_release)


def test_no_page_and_no_block_is_left_out(tmp_path):
    assert page_names() == sorted(f"{follow.__name__}.md" for follow in (*years.PAGES, upgrading.upgrade))
    assert all(blocks_in((MANUAL / name).read_text(encoding="utf-8")) for name in page_names())
    with pytest.raises(AssertionError, match="was not followed"), Page(tmp_path, "backups.md"):
        pass


@pytest.mark.parametrize("block", ["```\nls\n```", "```sh\nls\n```", "```sh\n# on host4\n```", "  ```toml\n  ```"])
def test_a_block_that_would_not_be_run_is_refused(block):
    with pytest.raises(AssertionError, match="a block"):
        blocks_in(block)
