"""The data folders of a real cluster of each release open, and tell all that they held."""

from __future__ import annotations

import csv
import tarfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from cluster.operations import lifecycle
from kibubu_shared.admin.layout import Layout, free_port_base
from tests.cluster import command

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600)]
RELEASES = sorted(path.parent for path in Path(__file__).parent.glob("*/data.tar.xz"))
# An API edge would deliver the callback to a fixed local port, which does not belong to this test.
WITH_PENDING_CALLBACK = ("0.2.0", "0.3.0")
COLUMNS = ("time", "transfer_id", "amount", "balance", "receipt")


@pytest.fixture(scope="module", params=RELEASES, ids=lambda release: release.name)
def release(request: pytest.FixtureRequest) -> Path:
    return request.param


@pytest.fixture(scope="module")
def kibubu(release: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., str]]:
    """The command of today, on a cluster that goes on with that data."""
    layout = Layout(home=tmp_path_factory.mktemp("released"), port_base=free_port_base())
    with tarfile.open(release / "data.tar.xz") as archive:
        archive.extraction_filter = getattr(tarfile, "tar_filter", None)  # Debian 12's Python has none
        archive.extractall(layout.home)
    try:
        lifecycle.up(layout, lambda _: None, with_api=release.name not in WITH_PENDING_CALLBACK)
        yield partial(command.kibubu, layout)
    finally:
        lifecycle.down(layout, lambda _: None)


def rows_of(file: Path) -> list[tuple[str, ...]]:
    with file.open(encoding="utf-8-sig", newline="") as lines:
        return [tuple(row[column] for column in COLUMNS) for row in csv.DictReader(lines)]


def test_every_transfer_and_receipt_is_told(release: Path, kibubu: Callable[..., str], tmp_path: Path) -> None:
    statements, receipts = [[*(release / "expected").glob(name)] for name in ("statement-*.csv", "receipt-*.txt")]
    assert statements
    assert receipts
    for file in statements:
        account = file.stem.removeprefix("statement-").replace("-", ":", 1)
        kibubu("statement", account, "--csv", tmp_path / "told.csv")
        assert set(rows_of(file)) <= set(rows_of(tmp_path / "told.csv")), account
    for file in receipts:
        wanted = file.read_text(encoding="utf-8").split(" on ")[0].strip()
        assert wanted in kibubu("receipt", file.stem.removeprefix("receipt-"))


def test_its_customers_get_a_statement(release: Path, kibubu: Callable[..., str], tmp_path: Path) -> None:
    kibubu("statement", "254712000001", "--for-customer", "--csv", tmp_path / "told.csv")
    told = (tmp_path / "told.csv").read_text(encoding="utf-8")
    for _, _, _, _, receipt in rows_of(release / "expected" / "statement-254712000001.csv"):
        assert not receipt or told.count(f",{receipt},") == 1
    assert ",Bill paid,Kibubu Power,888880,METER-7,0.00,130.00,5.00," in told
    assert ",Opening balance,,,,,,,,0.00," in told


def test_products_keep_their_records(release: Path, kibubu: Callable[..., str]) -> None:
    if release.name in ("0.1.0", "0.2.0"):
        pytest.skip("this release had none of these products")
    assert "ULRFIBQVWO" in kibubu("statement", "#41", "--from", "2026-01-01", "-o", "json"), "the savings deposit"
    assert "254712000002" in kibubu("overdraft", "report")
    assert "1234567890" in kibubu("rails", "show", "ULRMUPCGKZ"), "the bank transfer"
    assert "Zawadi" in kibubu("balance", "254712000077"), "the encrypted name"


def test_what_waited_waits_and_the_old_pin_pays(kibubu: Callable[..., str]) -> None:
    assert "waits for approval" in kibubu("bulk", "show", "released-2")
    paid = kibubu("pay", "send", "254712000001", "254712000002", "100", "--pin", "2468", "--yes")
    assert "receipt" in paid
    assert "the books are right" in kibubu("verify")
