"""Every page of the operator's manual, followed word for word on hosts of the test's own."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.hosts import software, upgrading, years
from tests.hosts.machines import machine_room, why_impossible
from tests.hosts.manual import MANUAL, Page, blocks_in, page_names
from tests.hosts.sites import Site
from tests.install.environments import link_or_copy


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


def _follow(site, pages):
    for follow in pages:
        follow(site)


@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.timeout(3_600)
def test_the_manual_is_followed(subtests):
    """One test, with two sites side by side: each keeps about one core busy."""
    if reason := why_impossible():
        pytest.skip(reason)
    no_release = "" if software.has_release() else f"this clone lacks the release's commit {software.RELEASE}"
    with ThreadPoolExecutor(1) as beside, new_site() as old, new_site() as site:
        steps = [] if no_release else [beside.submit(software.prepare_release, old.shelf)]
        software.prepare_this_version(site.shelf)
        link_or_copy(*site.shelf.iterdir(), into=old.shelf)
        history = (years.install,) if no_release else (upgrading.install_release, upgrading.upgrade)
        steps.append(beside.submit(_follow, old, (*history, years.services, Site.stop_services)))
        _follow(site, years.PAGES)
        for step in steps:
            step.result()
    if no_release:
        with subtests.test("upgrade.md"):
            pytest.skip(no_release)


def test_no_page_and_no_block_is_left_out(tmp_path):
    followed = (*years.PAGES, upgrading.upgrade, years.services)
    assert page_names() == sorted(f"{follow.__name__}.md" for follow in followed)
    assert all(blocks_in((MANUAL / name).read_text(encoding="utf-8")) for name in page_names())
    with pytest.raises(AssertionError, match="was not followed"), Page(tmp_path, "backups.md"):
        pass


@pytest.mark.parametrize("block", ["```\nls\n```", "```sh\nls\n```", "```sh\n# on host4\n```", "  ```toml\n  ```"])
def test_a_block_that_would_not_be_run_is_refused(block):
    with pytest.raises(AssertionError, match="a block"):
        blocks_in(block)
