"""What a shard owes after the work has had other numbers of shards."""

from __future__ import annotations

from ussd_edge.sms.shard_assignment import EarlierShard, ShardAssignment

AHEAD = EarlierShard(0, 2, (90, 0), frozenset({"5.1.payer", "70.0.payee"}))
BEHIND = EarlierShard(1, 2, (40, 3), frozenset({"20.0.payer"}))


def test_it_owes_what_the_account_s_earlier_shard_had_not_ended() -> None:
    share = ShardAssignment(0, 3, [AHEAD, BEHIND])
    places = [(5, 1), (20, 0), (40, 2), (40, 3), (70, 0), (89, 9), (90, 0)]
    owed = {account: [one for one in places if share.owes(one, "payer", account)] for account in (6, 3, 4, None)}
    assert owed == {6: [(5, 1), (90, 0)], 3: [(20, 0), *places[3:]], 4: [], None: places}
    assert not ShardAssignment(1, 3, [EarlierShard(0, 1, (9, 0), frozenset())]).owes((8, 0), "owner", None)


def test_it_reads_only_where_a_text_waits_until_the_last_of_the_earlier_ones() -> None:
    share = ShardAssignment(0, 3, [EarlierShard(0, 1, (10, 0), frozenset({"2.0.payer"})), AHEAD, BEHIND])
    assert share.first_place((99, 0)) == (5, 1)
    assert [share.next_place(one) for one in ((5, 2), (20, 0), (20, 1), (41, 0))] == [
        (20, 0),
        (20, 0),
        (40, 3),
        (41, 0),
    ]


def test_it_passes_over_nothing_where_an_earlier_shard_never_reported() -> None:
    share = ShardAssignment(0, 3, [AHEAD])
    assert [share.first_place(start) for start in ((1, 0), (99, 0))] == [(1, 0), (5, 1)]
    assert share.next_place((6, 0)) == (6, 0)
