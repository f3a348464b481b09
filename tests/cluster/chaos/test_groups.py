"""The checker agrees with a real ledger about atomic groups, and finds one that was applied in part."""

import numpy as np
import pytest
from kibubu.admin.v1 import admin_pb2
from kibubu.raft.v1 import raft_pb2

from cluster.chaos import observe
from cluster.chaos.checker import model
from cluster.chaos.checker.records import EXPIRED
from node.ledger import ruleset
from node.ledger.entry import encode_entry
from tests.ledger.building import KES, START_NS, commands_entry, create, rules, transfer
from tests.ledger.plain_history import PlainLedger

FAILED, NO_FUNDS, USED = model.CHAIN_FAILED, model.DEBITS_EXCEED_CREDITS, model.ID_USED
GROUPS = [  # the version that the write replaces, the transfers, and their statuses
    (0, [transfer(1, 1, 2, 5), transfer(2, 2, 1, 1)], [0, 0]),
    (7, [transfer(3, 1, 2, 5), transfer(4, 2, 1, 1)], [FAILED, FAILED]),
    (7, [transfer(5, 1, 2, 5)], [FAILED]),
    (0, [transfer(6, 1, 2, 5), transfer(7, 3, 1, 1)], [FAILED, NO_FUNDS]),
    (7, [transfer(1, 1, 2, 5), transfer(8, 2, 1, 1)], [USED, FAILED]),
]


@pytest.fixture
def log():
    ledger, section, sent = PlainLedger(), raft_pb2.Commands(), []
    ledger.apply(commands_entry([create(KES), create(KES), create(KES, flags=1), rules(ruleset.NEWEST)]))
    for at, (version, transfers, _) in enumerate(GROUPS):
        write = raft_pb2.PutDocument(kind="note", key=f"k{at}", author="test", replaces_version=version)
        section.commands.add(request_id=bytes([at + 1]) * 16, put_document=write)
        section.groups.add(first_command=at, commands=1, first_transfer=len(sent), transfers=len(transfers))
        sent += transfers
    data = encode_entry(START_NS, commands=section.SerializeToString(), transfers=np.concatenate(sent).tobytes())
    entry = admin_pb2.ExportedEntry(position=2, entry=data, outcomes=ledger.apply(data).outcomes.tobytes())
    return observe._rows(entry, np.zeros(0, np.uint64))[0]


def expected(log):
    return model.replay(model.Books(frozenset({3}), {}), log, np.zeros(0, EXPIRED)).expected


def test_model_has_the_ledgers_results(log):
    assert log["status"].tolist() == [status for *_, statuses in GROUPS for status in statuses]
    assert expected(log) == log[["status", *observe.BALANCES]].tolist()


@pytest.mark.parametrize(("field", "at", "value"), [("status", 1, FAILED), ("status", 5, 0), ("group", 4, 0)])
def test_half_a_group_or_a_refusal_outside_a_group_is_found(log, field, at, value):
    log[field][at] = value
    assert expected(log)[at][0] != log["status"][at]


def test_run_of_an_earlier_release_is_checked(log):
    assert expected(log[:2][[name for name in log.dtype.names if name != "group"]]) == expected(log[:2])
