"""Every page of the operator's manual, followed word for word on hosts of the test's own."""

import pytest

from tests.hosts import software, upgrading, years
from tests.hosts.machines import machine_room, why_impossible
from tests.hosts.manual import MANUAL, Page, blocks_in, page_names
from tests.hosts.sites import Site
from tests.install.environments import link_or_copy, once


@pytest.fixture
def site():
    if reason := why_impossible():
        pytest.skip(reason)
    with machine_room() as room:
        site = Site(room)
        link_or_copy(*once("host-shelf", software.prepare_this_version).iterdir(), into=site.shelf)
        site.power_on()
        yield site


def _follow(site, *pages):
    try:
        for follow in pages:
            follow(site)
    except Exception:
        site.print_journals()
        raise


@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.alone
@pytest.mark.timeout(1_800)
def test_a_new_cluster_is_installed_and_operated(site):
    _follow(site, *years.PAGES)


@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.alone
@pytest.mark.timeout(1_800)
def test_an_old_release_is_upgraded_and_gets_more_services(site):
    if not software.has_release():
        _follow(site, years.install, years.services)
        pytest.skip(f"upgrade.md was not followed: this clone lacks the release's commit {software.RELEASE}")
    software.prepare_release(site.shelf)
    _follow(site, upgrading.install_release, upgrading.upgrade, years.services)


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
