"""The commands of an entry with many documents."""

from __future__ import annotations

from node.service.records.puts import Puts


def test_ids_are_new_also_at_the_same_time_and_grow_with_it() -> None:
    entries = [Puts("api", now_ns) for now_ns in (255, 256, 256)]
    for puts in entries:
        for _ in range(300):
            puts.add("kind", "key", b"")
    ids = [command.request_id for puts in entries for command in puts.commands]
    assert len(set(ids)) == 900
    assert ids[:600] == sorted(ids[:600])


def test_version_0_guards_and_none_does_not() -> None:
    puts = Puts("api", 1)
    for version in (0, None):
        puts.add("kind", "key", b"", version)
    assert [command.put_document.HasField("replaces_version") for command in puts.commands] == [True, False]
