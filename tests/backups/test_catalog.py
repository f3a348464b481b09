"""Which copies are this cluster's, which a restore gave up, and which may go."""

import pytest

from kibubu_shared.process.restic import UNREADABLE, BackupError, Snapshot
from node.backups.__main__ import retention_in
from node.backups.catalog import Catalog, Copy, Restore, Retention, Upload, tag_of
from node.ledger.generation import Generation
from tests.backups.sites import START_NS, START_S

CLUSTER = "ke, & co"


def checked(hour, name="", cluster=CLUSTER):
    name = name or str(hour)
    copy = Copy(cluster, "n1", name, "0a", "", 0, hour, START_NS + hour * 3_600 * 10**9, hour)
    return [Snapshot(name, tag_of(Upload(cluster, "n1"))), Snapshot(f"note of {name}", tag_of(copy))]


def restore_of(hour, at_hour):
    generation = Generation(START_S + at_hour * 3_600, "0123456789abcdef")
    return Snapshot(f"restore at {at_hour}", tag_of(Restore(CLUSTER, "n1", str(hour), str(generation), hour)))


def test_retention_goes_by_the_ledger_s_time_and_leaves_others_alone():
    ours = [one for hour in range(240) for one in checked(hour)]
    stale = [one for number in range(50) for one in checked(7, f"stale {number}")]
    others = [*checked(999, cluster="ug"), Snapshot("photos", "home"), Snapshot("new", tag_of(Upload(CLUSTER, "n2")))]
    catalog = Catalog([*ours, *stale, *others], CLUSTER)
    assert catalog.find("latest").id == "239"
    kept = [one for hour in (239, 238, 237, 236, 233, 209, 161) for one in checked(hour)]
    assert set(catalog.outdated(Retention(4, 3, 2), "n1")) == {one.id for one in {*ours, *stale} - {*kept}}
    assert {"236", "237", "238", "239"} & set(catalog.outdated(Retention(0, 0, 0), "n1")) == {"236"}


@pytest.mark.parametrize(("restored", "given_up"), [((), []), ((1,), ["3", "2"]), ((1, 2), ["3"]), ((1, 3), [])])
def test_the_last_restore_decides_which_copies_are_given_up(restored, given_up):
    restores = [restore_of(hour, at_hour) for at_hour, hour in enumerate(restored, 10)]
    catalog = Catalog([*checked(1), *checked(2), *checked(3), *restores], CLUSTER)
    assert [one.id for one in catalog.copies if catalog.given_up_by(one)] == given_up


def test_a_note_is_no_copy_and_a_newer_format_is_not_guessed_at():
    _, note = checked(1)
    with pytest.raises(BackupError, match="no verified copy '1'"):
        Catalog([note], CLUSTER).find("1")
    with pytest.raises(BackupError, match="by a newer release"):
        Catalog([Snapshot("x", note.tag.replace("format=1", "format=2"))], CLUSTER)


def test_a_note_that_cannot_be_read_neither_drops_its_copy_nor_makes_an_older_one_the_latest():
    upload, note = checked(2)
    catalog = Catalog([*checked(1), upload, Snapshot(note.id, UNREADABLE)], CLUSTER)
    with pytest.raises(BackupError, match="no old copy is removed"):
        catalog.outdated(Retention(), "n1")
    with pytest.raises(BackupError, match="may be newer than copy 1"):
        catalog.find("latest")
    assert catalog.find("1").id == "1"


def test_retention_is_whole_numbers():
    assert retention_in({"KIBUBU_KEEP_DAYS": "0"}) == Retention(24, 0, 12)
    with pytest.raises(ValueError, match="KIBUBU_KEEP_HOURS: must be a whole number"):
        retention_in({"KIBUBU_KEEP_HOURS": "-1"})
