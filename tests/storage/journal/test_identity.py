"""The journal's format keeps release 0.1.0 out only once there is no way back; tests/hosts starts that release."""

from contextlib import closing

import pytest

from node.ledger import ruleset
from node.storage.data_folder import keep_first_release_out
from node.storage.journal.errors import RaftLogIdentityError
from node.storage.journal.raft_log import RaftLog


@pytest.mark.parametrize(("rules", "name"), [(ruleset.FIRST, b"journal-2\0"), (ruleset.FIRST + 1, b"journal-3,")])
def test_the_format_follows_the_rules_and_the_entries_stay(tmp_path, rules, name):
    for starts in range(3):
        with closing(RaftLog(tmp_path / "raft", cluster_id="test", node_id="n1")) as log:
            assert log.last_index == starts
            log.set_term(1, "n1")
            log.append(1, b"entry")
            log.sync()
            keep_first_release_out(tmp_path, rules)
    assert name in (tmp_path / "raft" / "identity").read_bytes()
    with pytest.raises(RaftLogIdentityError):
        RaftLog(tmp_path / "raft", cluster_id="test", node_id="n2")
