"""`kibubu job` on a real cluster."""

import json

import pytest

from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader
from tests.cluster.phone import wait_for

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]


def test_pause_outlives_the_leader(kibubu, cluster, operator):
    def paused():
        return [one["name"] for one in json.loads(kibubu("job", "list", "-o", "json"))["jobs"] if one["is_paused"]]

    assert "overdraft-reminders" in kibubu("job", "list").split()
    assert "must be a job that can be paused" in kibubu("job", "pause", "interest", fails=True)
    assert "savings is paused" in kibubu("job", "pause", "savings")
    try:
        processes.kill(cluster.pid_file(leader := find_leader(operator, cluster)))
        wait_for(lambda: find_leader(operator, cluster) not in (None, "", leader))
        assert paused() == ["savings"]
    finally:
        assert "savings is running" in kibubu("job", "resume", "savings")
    assert paused() == []
