"""The journal's format keeps an earlier release out only once there is no way back; tests/hosts starts 0.2.0."""

from contextlib import closing

import pytest

from node.ledger import ruleset
from node.storage.data_folder import keep_earlier_releases_out
from node.storage.journal.errors import RaftLogIdentityError
from node.storage.journal.raft_log import RaftLog


@pytest.mark.parametrize(
    ("rules_at_stops", "name"),
    [
        ([ruleset.FIRST] * 3, b"journal-2\0"),
        ([ruleset.FIRST, ruleset.RETURNS_AND_NUMBERS, ruleset.RELATIONS], b"journal-3,"),
        ([ruleset.RELATIONS, ruleset.SAFEGUARDS, ruleset.SAFEGUARDS], b"journal-4,"),
        ([ruleset.SAFEGUARDS, ruleset.RELATIONS], b"journal-4,"),
        ([ruleset.SAFEGUARDS, ruleset.NEWEST, ruleset.SAFEGUARDS], b"journal-5,"),
    ],
)
def test_the_format_follows_the_rules_and_the_entries_stay(tmp_path, rules_at_stops, name):
    for starts, rules in enumerate(rules_at_stops):
        with closing(RaftLog(tmp_path / "raft", cluster_id="test", node_id="n1")) as log:
            assert log.last_index == starts
            log.set_term(1, "n1")
            log.append(1, b"entry")
            log.sync()
            keep_earlier_releases_out(tmp_path, rules)
    assert name in (tmp_path / "raft" / "identity").read_bytes()
    with pytest.raises(RaftLogIdentityError):
        RaftLog(tmp_path / "raft", cluster_id="test", node_id="n2")
